//! The name of each endpoint in generated clients, its description, and the meaning of its statuses.

use super::builder::OpenApiBuilder;
use super::problems;
use crate::model::endpoints;
use crate::model::operations::LoggedOperationJson;

const FOR_OWNER: &str = "Needs the permissions consume and read, and is only for the owner and admin.";

pub(super) fn describe(api: &mut OpenApiBuilder) {
    describe_log(api);
    describe_many(api);
    describe_schedules(api);
    describe_consumers(api);
    describe_erasures(api);
    describe_node(api);
}

fn describe_log(api: &mut OpenApiBuilder) {
    api.operation(&endpoints::APPEND_OPERATION, "appendOperation")
        .summary("Append the body as an operation")
        .description(
            "Needs the permission submit. Each request header Raftlog-Header-NAME, with a percent-encoded \
            value, becomes the header NAME of the operation. Content-Type is ignored without \
            keep_content_type.",
        )
        .body_description("1 byte to 1 MiB, together with subject, tags and headers.")
        .response(200, "Committed, and with wait=executed also executed.")
        .response(202, "Committed, but not executed. Do not submit it again.")
        .problems(&[
            problems::GONE,
            problems::CONDITION_FAILED,
            problems::KEY_REUSED,
            problems::UNAVAILABLE,
            problems::OUTCOME_UNKNOWN,
        ]);
    api.operation(&endpoints::READ_OPERATIONS, "readOperations")
        .summary("Read or follow operations")
        .description(
            "Needs the permission read. Generated clients set page to true, and get one JSON document. \
            Otherwise the response has lines of JSON, or follows the log as server-sent events if Accept \
            ranks text/event-stream above application/x-ndjson. A response that fails after it began is \
            aborted.",
        )
        .response(200, "The operations, in order.")
        .header::<u64>(
            endpoints::SEARCHED_THROUGH_HEADER,
            "Without limit, follow and page: the index to use as unchanged_since.",
        )
        .header::<u64>(
            endpoints::EXPIRED_THROUGH_HEADER,
            "Present if operations up to this index may be missing, because they have expired.",
        )
        .header::<u64>(
            endpoints::EXPIRY_CHECKSUM_HEADER,
            "Present with Raftlog-Expired-Through. Pass both to continue the read.",
        )
        .json_lines::<LoggedOperationJson<'_>>("One Operation in JSON per line.")
        .event_stream(
            "An unnamed event with an id and an Operation in JSON for each operation. The event position has \
            an id and empty data. A temporary failure sends the event reconnect and closes; a permanent \
            failure sends the event problem.",
        )
        .no_content("The response would follow, but Last-Event-ID or last=0 has already reached to.")
        .problem_without_document(&problems::HEAD_TOO_LONG)
        .problems(&[problems::NOT_COMMITTED, problems::GONE, problems::UNAVAILABLE]);
    api.operation(&endpoints::READ_OPERATION, "readOperation")
        .summary("Read the bytes of one operation")
        .description("Needs the permission read.")
        .response(200, "The data of the operation.")
        .header::<bool>(
            endpoints::ERASED_HEADER,
            "true if the operation is a tombstone, whose data were erased; otherwise absent.",
        )
        .header::<bool>(
            endpoints::SUBMISSION_CONTINUES_HEADER,
            "true if the next operation of the log belongs to the same submission; otherwise absent.",
        )
        .header::<String>(
            endpoints::TAGS_RESPONSE_HEADER,
            "The tags of the operation, joined by commas and percent-encoded; absent without tags.",
        )
        .problems(&[problems::NOT_COMMITTED, problems::GONE, problems::UNAVAILABLE]);
    api.operation(&endpoints::APPEND_SUBMISSION, "appendSubmission")
        .summary("Append several operations as a whole, on conditions")
        .description("Needs the permission submit.")
        .body_description("At most 1 MiB of data, subjects, tags and headers, in at most 8 MiB of JSON.")
        .response(200, "Committed, and with wait=executed also executed.")
        .response(
            202,
            "Committed, but not completely executed. Do not submit it again.",
        )
        .problems(&[
            problems::CANNOT_SCHEDULE,
            problems::GONE,
            problems::CONDITION_FAILED,
            problems::KEY_REUSED,
            problems::UNAVAILABLE,
            problems::OUTCOME_UNKNOWN,
        ]);
    api.operation(&endpoints::APPEND_CLOUD_EVENT, "appendCloudEvent")
        .summary("Append a CloudEvent 1.0")
        .description(
            "Needs the permission submit. This describes structured mode. In binary mode, the attributes are \
            the headers ce-NAME and Content-Type, and the body is the data. subject becomes the subject of \
            the operation, datacontenttype its header content-type, raftlogtags its tags, which are joined by \
            commas and add to those of the parameter tag, and other attributes headers of their \
            own names, except traceparent and tracestate. With keep_trace_context=true in the URL, these \
            two are stored too, or else the request headers of those names. source and id make the \
            idempotency key; for a dead letter of Knative, so do its data and other attributes. With the \
            header Prefer: reply, which Knative sends, a successful response has the header Raftlog-Index \
            instead of a body.",
        )
        .response(
            200,
            "Committed, and with wait=executed also executed. A repeated event gets the response of the \
            first.",
        )
        .response(202, "Committed, but not executed. Do not submit it again.")
        .problems(&[
            problems::KEY_REUSED,
            problems::UNAVAILABLE,
            problems::OUTCOME_UNKNOWN,
        ]);
    api.operation(&endpoints::LIST_SUBJECTS, "listSubjects")
        .summary("List subjects, each with its latest operation")
        .description(
            "Needs the permission read. The subjects are in byte order. Only a null next ends the list: a \
            page may be short or empty.",
        )
        .response(
            200,
            "A page of at most 4 MiB, unless its first subject alone has more.",
        )
        .problems(&[problems::NOT_COMMITTED, problems::GONE, problems::UNAVAILABLE]);
    api.operation(&endpoints::QUERY, "query")
        .summary("Query the executor")
        .description("Needs the permission read. The meaning of the query depends on the executor.")
        .body_description("The query, at most 64 KiB.")
        .optional_body()
        .response(200, "The result.")
        .required_header::<u64>(
            endpoints::INDEX_HEADER,
            "The last operation that was executed when the executor responded.",
        )
        .problems(&[problems::NOT_COMMITTED, problems::GONE, problems::UNAVAILABLE]);
}

fn describe_many(api: &mut OpenApiBuilder) {
    api.operation(&endpoints::READ_MANY, "readMany")
        .summary("Make many independent reads of subjects or tags")
        .description(
            "Needs the permission read. A read that is invalid or fails has a problem as its outcome, and \
            does not affect the others. If Accept names application/vnd.raftlog.attachments, the data \
            come as attachments, as the manual describes.",
        )
        .body_description("At most 128 KiB.")
        .response(200, "An outcome for each read.")
        .problems(&[problems::UNAVAILABLE]);
    api.operation(&endpoints::APPEND_MANY, "appendMany")
        .summary("Append many independent submissions")
        .description(
            "Needs the permission submit. A submission that is invalid or fails has a problem as its \
            outcome, and does not affect the others. A status other than 200 applies to all. With the \
            Content-Type application/vnd.raftlog.attachments, the body has attachments, as the manual \
            describes.",
        )
        .body_description(
            "At most 4 MiB of data, subjects, tags and headers, and 65,536 operations, headers and conditions, in \
            at most 8 MiB. Each submission has at most 1 MiB.",
        )
        .response(200, "An outcome for each submission. Check each for a problem.")
        .problems(&[problems::UNAVAILABLE, problems::OUTCOMES_UNKNOWN]);
    api.operation(&endpoints::OPEN_SESSION, "openSession")
        .summary("Open a session")
        .description(
            "Needs the permission submit. In a session, POST /v1/appends appends each sequence once. It \
            needs no closing. Once the cluster has evicted it, its submissions fail with SESSION_EXPIRED.",
        )
        .response(200, "The session is open.")
        .problems(&[problems::UNAVAILABLE]);
}

fn describe_schedules(api: &mut OpenApiBuilder) {
    let of_changes = [
        problems::CANNOT_SCHEDULE,
        problems::GONE,
        problems::CONDITION_FAILED,
        problems::KEY_REUSED,
        problems::UNAVAILABLE,
        problems::OUTCOME_UNKNOWN,
    ];
    api.operation(&endpoints::SET_SCHEDULE, "setSchedule")
        .summary("Append the body later, unless the schedule is cancelled")
        .description(
            "Needs the permission submit, and one of after, at and cron. Replaces a pending schedule with the same \
            subject and name, but an equal series stays as it is. The request headers are those of appendOperation.",
        )
        .body_description("The data of the operation: at least 1 byte, and a little less than 1 MiB, or than 512 KiB with cron.")
        .response(200, "The schedule is committed.")
        .problems(&of_changes);
    api.operation(&endpoints::CANCEL_SCHEDULE, "cancelSchedule")
        .summary("Cancel a schedule")
        .description("Needs the permission submit.")
        .response(200, "The cancellation is committed.")
        .problems(&of_changes);
    api.operation(&endpoints::LIST_SCHEDULES, "listSchedules")
        .summary("List the pending schedules")
        .description(
            "Needs the permission read. Only a null next ends the list: a page may be short or empty.",
        )
        .response(200, "A page, in the byte order of SUBJECT#NAME.")
        .problems(&[problems::NOT_COMMITTED, problems::GONE, problems::UNAVAILABLE]);
}

fn describe_consumers(api: &mut OpenApiBuilder) {
    api.operation(&endpoints::LIST_CONSUMERS, "listConsumers")
        .summary("List the consumers")
        .description("Needs the permission read.")
        .response(200, "The consumers, by name.")
        .problems(&[problems::UNAVAILABLE]);
    api.operation(&endpoints::DECLARE_CONSUMER, "declareConsumer")
        .summary("Create a consumer, or change its settings")
        .description(
            "Needs the permissions consume and read, and is only for the owner and admin. If the consumer \
            exists, start is ignored, and omitted settings stay.",
        )
        .response(200, "The consumer has existed.")
        .response(201, "The consumer was created.")
        .problems(&[
            problems::CONSUMER_CONFLICT,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::GET_CONSUMER, "getConsumer")
        .summary("The settings and the status of a consumer")
        .description("Needs the permission read.")
        .response(200, "The consumer.")
        .problems(&[problems::NO_SUCH_CONSUMER, problems::UNAVAILABLE]);
    api.operation(&endpoints::DELETE_CONSUMER, "deleteConsumer")
        .summary("Delete a consumer")
        .description(FOR_OWNER)
        .no_content("The consumer was deleted.")
        .problems(&[
            problems::NO_SUCH_CONSUMER,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::PULL_LEASES, "pullLeases")
        .summary("Lease the next operations of queues")
        .description(FOR_OWNER)
        .optional_body()
        .response(
            200,
            "The leases as soon as there is one, or none after the wait. At most 4 MiB, unless a single \
            operation is larger.",
        )
        .problems(&[problems::NO_SUCH_CONSUMER, problems::GONE, problems::UNAVAILABLE]);
    api.operation(&endpoints::ACKNOWLEDGE_LEASES, "acknowledgeLeases")
        .summary("End or extend leases")
        .description(FOR_OWNER)
        .response(
            200,
            "All entries have taken effect, except those whose tokens are lost.",
        )
        .problems(&[
            problems::NO_SUCH_CONSUMER,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::LIST_QUEUES, "listQueues")
        .summary("List the open queues of a consumer")
        .description("Needs the permission read.")
        .response(200, "The queues, by their next index.")
        .problems(&[problems::NO_SUCH_CONSUMER, problems::UNAVAILABLE]);
    api.operation(&endpoints::LIST_GROUPS, "listGroups")
        .summary("List the groups of a consumer that have pending operations")
        .description("Needs the permission read. A consumer without group_depth has no groups.")
        .response(200, "The groups, by their oldest pending operation.")
        .problems(&[problems::NO_SUCH_CONSUMER, problems::UNAVAILABLE]);
    api.operation(&endpoints::RETRY_QUEUES, "retryQueues")
        .summary("Resume parked queues, and end the backoff of others")
        .description(FOR_OWNER)
        .response(200, "The command is committed.")
        .problems(&[
            problems::NO_SUCH_CONSUMER,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::DROP_OPERATIONS, "dropOperations")
        .summary("Count the next operation of failed queues as done")
        .description(FOR_OWNER)
        .response(200, "The command is committed.")
        .problems(&[
            problems::NO_SUCH_CONSUMER,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::RESET_CONSUMER, "resetConsumer")
        .summary("Set a new start, and forget all queues and leases")
        .description(FOR_OWNER)
        .response(200, "The command is committed.")
        .problems(&[
            problems::NO_SUCH_CONSUMER,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::PAUSE_CONSUMER, "pauseConsumer")
        .summary("Give no new leases until the consumer is resumed")
        .description(FOR_OWNER)
        .response(200, "The command is committed.")
        .problems(&[
            problems::NO_SUCH_CONSUMER,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::RESUME_CONSUMER, "resumeConsumer")
        .summary("End a pause")
        .description(FOR_OWNER)
        .response(200, "The command is committed.")
        .problems(&[
            problems::NO_SUCH_CONSUMER,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::REDELIVER, "redeliver")
        .summary("Deliver the operations of one subject again")
        .description(FOR_OWNER)
        .response(200, "The command is committed.")
        .problems(&[
            problems::NO_SUCH_CONSUMER,
            problems::TOO_MANY_QUEUES,
            problems::GONE,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
}

fn describe_erasures(api: &mut OpenApiBuilder) {
    api.operation(&endpoints::ERASE_OPERATIONS, "eraseOperations")
        .summary("Erase the data and headers of operations")
        .description("Needs the permission erase, and nodes with --allow-erasure. It is safe to repeat.")
        .response(
            200,
            "The erasure is committed. The members remove the data from their files later.",
        )
        .problems(&[
            problems::CANNOT_ERASE,
            problems::UNAVAILABLE,
            problems::CHANGE_UNKNOWN,
        ]);
    api.operation(&endpoints::GET_ERASURE, "getErasure")
        .summary("Ask whether all members have removed the data")
        .description("Needs the permission erase.")
        .response(200, "The progress of each member.")
        .problems(&[problems::NO_SUCH_ERASURE, problems::UNAVAILABLE]);
}

fn describe_node(api: &mut OpenApiBuilder) {
    api.operation(&endpoints::GET_STATUS, "getStatus")
        .summary("The status of this node")
        .response(200, "The status.");
    api.operation(&endpoints::GET_OPEN_API, "getOpenApi")
        .summary("This document")
        .response(200, "OpenAPI 3.1.");
    api.operation(&endpoints::LIST_REQUESTS, "listRequests")
        .summary("A few lines that list the requests")
        .response(200, "Text for people.");
}
