// Uses the client that openapi-generator makes of the OpenAPI document. Its argument is the URL of a node with an empty log.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	raftlog "example.org/generated/client"
)

func must[T any](value T, _ any, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	configuration := raftlog.NewConfiguration()
	configuration.Servers = raftlog.ServerConfigurations{{URL: os.Args[1]}}
	api, ctx := raftlog.NewAPIClient(configuration).DefaultAPI, context.Background()

	submission := raftlog.Submission{
		Operations: []raftlog.SubmittedOperation{
			{Subject: raftlog.PtrString("a"), Data: raftlog.PtrString("é")},
			{Subject: raftlog.PtrString("a"), DataBase64: raftlog.PtrString("/w==")},
		},
		Conditions: []raftlog.Condition{{Subject: raftlog.PtrString("a"), UnchangedSince: 0}},
	}
	appended := must(api.AppendSubmission(ctx).Submission(submission).Wait("executed").Execute())
	fmt.Println("appended", appended.FirstIndex, appended.Count, len(appended.Results))

	_, _, err := api.AppendSubmission(ctx).Submission(submission).Execute()
	var refusal *raftlog.GenericOpenAPIError
	if errors.As(err, &refusal) {
		problem := refusal.Model().(raftlog.Problem)
		fmt.Println(problem.Reason, problem.GetIndex())
	}

	for from := raftlog.PtrInt64(1); from != nil; {
		page := must(api.ReadOperations(ctx).Page(true).From(*from).To(1 << 40).Limit(1).Execute())
		for _, operation := range page.Operations {
			fmt.Println(operation.Index, operation.GetData() == "é", operation.GetSubmissionContinues())
		}
		from = page.Next.Get()
	}
	// The status learns of a commit a moment after the client. The test limits the time.
	var committed int64
	for committed == 0 {
		committed = must(api.GetStatus(ctx).Execute()).CommitIndex
	}
	fmt.Println("committed", committed)
}
