import java.time.OffsetDateTime;
import java.util.List;
import java.util.Map;
import org.openapitools.client.ApiClient;
import org.openapitools.client.api.DefaultApi;
import org.openapitools.client.model.*;
import org.springframework.web.client.RestClientResponseException;

/**
 * Uses openapi-generator's client for Spring, which writes unset fields as null. Its argument is
 * the URL of a node with an empty log.
 */
public class Spring {
  public static void main(String[] arguments) {
    var api = new DefaultApi(new ApiClient().setBasePath(arguments[0]));
    append(api);
    consume(api);
  }

  static void append(DefaultApi api) {
    var submission =
        new Submission()
            .addOperationsItem(new SubmittedOperation().subject("a/1").data("x"))
            .addOperationsItem(new SubmittedOperation().subject("a/1").dataBase64("/w=="))
            .addConditionsItem(new Condition().subject("a/1").unchangedSince(0L));
    var appended = api.appendSubmission(submission, null, null, null, null);
    System.out.printf("appended %d %d%n", appended.getFirstIndex(), appended.getCount());
    try {
      api.appendSubmission(submission, null, null, null, null);
    } catch (RestClientResponseException refusal) {
      System.out.printf("refused %d%n", refusal.getStatusCode().value());
    }

    var event =
        new CloudEvent()
            .specversion(CloudEvent.SpecversionEnum._1_0)
            .id("1")
            .source("/shop")
            .type("paid");
    event.putAdditionalProperty("data", Map.of("total", 7));
    System.out.printf("event %d%n", api.appendCloudEvent(event, null, null, null, null).getIndex());

    var page =
        api.readOperations(
            null, null, null, null, null, null, null, null, true, null, null, null, null, null,
            null, null);
    System.out.printf("read %d%n", page.getOperations().size());
  }

  static void consume(DefaultApi api) {
    var declared =
        api.declareConsumer(
            "c", new ConsumerSettings().addPrefixesItem("a/").start("first"), null, null, "spring");
    System.out.printf("declared %s %s%n", declared.getStart(), declared.getPrefixes());
    var updated =
        api.declareConsumer("c", new ConsumerSettings().maxAttempts(3L), true, null, null);
    System.out.printf("updated %d %s%n", updated.getMaxAttempts(), updated.getPrefixes());

    for (var ack : List.of(new Acknowledgement().doneThrough(1L), new Acknowledgement())) {
      var lease =
          api.pullLeases("c", null, 2L, null, "spring", new PullOptions().addPrefixesItem("a/"))
              .getLeases()
              .get(0);
      System.out.printf("leased %d%n", lease.getOperations().get(0).getIndex());
      api.acknowledgeLeases(
          "c", new Acknowledgements().addAcksItem(ack.token(lease.getToken())), null);
    }
    System.out.printf(
        "retried %d%n", api.retryQueues("c", new RetrySelection().all(true), null).getQueues());

    var time = OffsetDateTime.parse("2020-01-01T00:00:00Z");
    for (Object start :
        List.of(StartName.NEW, new StartIndex().index(2L), new StartTime().time(time))) {
      System.out.printf(
          "reset %s%n", api.resetConsumer("c", new ConsumerReset().start(start), null).getStart());
    }
  }
}
