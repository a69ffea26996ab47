import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.DefaultApi;
import org.openapitools.client.model.Condition;
import org.openapitools.client.model.Problem;
import org.openapitools.client.model.Submission;
import org.openapitools.client.model.SubmittedOperation;

/**
 * Uses the client that openapi-generator makes of the OpenAPI document. Its argument is the URL of
 * a node with an empty log.
 */
public class Generated {
  public static void main(String[] arguments) throws Exception {
    var api = new DefaultApi(new ApiClient().setBasePath(arguments[0]));

    var submission =
        new Submission()
            .addOperationsItem(new SubmittedOperation().subject("a").data("é"))
            .addOperationsItem(new SubmittedOperation().subject("a").dataBase64("/w=="))
            .addConditionsItem(new Condition().subject("a").unchangedSince(0L));
    var appended = api.appendSubmission(submission, "executed", null, null, null);
    System.out.printf(
        "appended %d %d %d%n",
        appended.getFirstIndex(), appended.getCount(), appended.getResults().size());

    try {
      api.appendSubmission(submission, null, null, null, null);
    } catch (ApiException refusal) {
      var problem = Problem.fromJson(refusal.getResponseBody());
      System.out.printf("%s %d%n", problem.getReason(), problem.getIndex());
    }

    for (Long from = 1L; from != null; ) {
      var page =
          api.readOperations(
              from, 1L << 40, 1L, null, null, null, null, null, true, null, null, null, null, null,
              null, null);
      for (var operation : page.getOperations()) {
        System.out.printf(
            "%d %b %b%n",
            operation.getIndex(),
            "é".equals(operation.getData()),
            operation.getSubmissionContinues());
      }
      from = page.getNext();
    }
    // The status learns of a commit a moment after the client. The test limits the time.
    long committed = 0;
    while (committed == 0) {
      committed = api.getStatus().getCommitIndex();
    }
    System.out.printf("committed %d%n", committed);
  }
}
