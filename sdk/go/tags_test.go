package raftlog

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"raftlog.io/sdk/go/raftlogv1"
)

func TestTagsAndConditionsHaveFormsThatOlderServersRefuse(t *testing.T) {
	headers := map[string]string{"h": "v"}
	var s submission
	err := s.fill([]NewOperation{{Data: []byte("x"), Headers: headers, Tags: []string{"a", "b"}}}, []AppendOption{
		IfFilterUnchanged(OnSubject("s"), 1),
		IfFilterUnchanged(Selection{Subjects: []string{"s"}, Tags: [][]string{{"a", "b"}, {"c"}}}.Filter(), 2),
		IfAllUnchanged(3),
	})
	want := &raftlogv1.AppendSubmission{
		Operations: []*raftlogv1.NewOperation{{Data: []byte("x"), Headers: map[string]string{"h": "v", "$tags": "a,b"}}},
		Conditions: []*raftlogv1.Condition{
			{Subject: "s", UnchangedSince: 1},
			{Subjects: []string{"s"}, Tags: []string{"a,b", "c"}, UnchangedSince: 2},
			{All: true, UnchangedSince: 3},
		},
	}
	if err != nil || !proto.Equal(&s.message, want) || len(headers) != 1 {
		t.Error(&s.message, headers, err)
	}
	declaration := ConsumerSettings{Tags: [][]string{{"a", "b"}}}.declaration("c")
	equal(t, fmt.Sprint(declaration.Name, "/", declaration.GuardedName, declaration.Settings.Tags.Alternatives), "/c[a,b]")
	equal(t, (&pulls{declaration: declaration}).next().Name, "c")
}

func TestInvalidTagsAreRefusedAtOnce(t *testing.T) {
	t.Parallel()
	node := &fakeNode{}
	client, ctx := connect(t, node.start(t)), t.Context()
	refuses := func(o NewOperation, opts ...AppendOption) {
		t.Helper()
		o.Data = []byte("refused")
		_, err := client.Append(ctx, o, opts...)
		fails(t, err, ReasonInvalidOperation, NotAppended)
	}
	filters := [][][]string{{{}}, slices.Repeat([][]string{{"a"}}, 65)}
	for _, tags := range [][]string{{""}, {"a,b"}, {"\n"}, {"\xff"}, {strings.Repeat("a", 129)}, slices.Repeat([]string{"a"}, 33)} {
		refuses(NewOperation{Tags: tags})
		filters = append(filters, [][]string{tags})
	}
	for _, tags := range filters {
		refuses(NewOperation{}, IfFilterUnchanged(Filter{Tags: tags}, 0), IfFilterUnchanged(OnSubject("s"), 0))
		_, err := client.Read(ctx, Selection{Tags: tags})
		fails(t, err, ReasonInvalidRequest, NotAppended)
		_, err = client.DeclareConsumer(ctx, "c", ConsumerSettings{Tags: tags})
		fails(t, err, ReasonInvalidRequest, NotAppended)
		fails(t, client.Consume(ctx, "c", ConsumerSettings{Tags: tags}, func(context.Context, Delivery) error { return nil }), ReasonInvalidRequest, NotAppended)
	}
	refuses(NewOperation{Headers: map[string]string{"$tags": "a"}})
	refuses(NewOperation{}, IfFilterUnchanged(Filter{}, 0))
	most := IfFilterUnchanged(Filter{Prefixes: slices.Repeat([]string{"p"}, 64), Tags: slices.Repeat([][]string{{"a"}}, 64)}, 0)
	refuses(NewOperation{}, most, IfFilterUnchanged(Filter{Tags: [][]string{{"b"}}}, 0))
	refuses(NewOperation{}, most, IfFilterUnchanged(Filter{Prefixes: []string{"q"}}, 0))
	must(client.Append(ctx, NewOperation{Data: []byte("largest"), Tags: slices.Repeat([]string{strings.Repeat("a", 128)}, 32)}, most))
	equal(t, node.operations(), "largest")
}

func TestOperationsOfAServerThatIgnoresTagsOrUntilAreNotReturned(t *testing.T) {
	t.Parallel()
	operations := []*raftlogv1.LoggedOperation{{Index: 1, TimeMicros: 5, Data: []byte("x")}}
	client := connect(t, (&fakeNode{
		read: func(_ *raftlogv1.ReadRequest, stream raftlogv1.OperationLog_ReadServer) error {
			return stream.Send(&raftlogv1.ReadResponse{Operations: operations})
		},
		watch: func(_ *raftlogv1.WatchRequest, stream raftlogv1.OperationLog_WatchServer) error {
			return stream.Send(&raftlogv1.WatchResponse{Operations: operations})
		},
	}).start(t))
	tagged := Selection{Tags: [][]string{{"a"}}}
	for _, selection := range []Selection{tagged, {Until: time.UnixMicro(5)}, {Until: time.UnixMicro(-1)}} {
		_, err := client.Read(t.Context(), selection)
		fails(t, err, ReasonFeatureUnavailable, NotAppended)
	}
	equal(t, summary(must(client.Read(t.Context(), Selection{Until: time.UnixMicro(5).Add(1)})).Operations), "1:x")
	for reason, selection := range map[Reason]Selection{ReasonFeatureUnavailable: tagged, ReasonInvalidRequest: {Until: time.UnixMicro(9)}} {
		for _, err := range client.Watch(t.Context(), selection) {
			fails(t, err, reason, NotAppended)
		}
	}
}

func TestReadOfTagsIsALoadUnlessItHasATime(t *testing.T) {
	tags := [][]string{{"a"}}
	equal(t, Selection{Tags: tags, Prefixes: []string{"p"}, From: 9}.isLoad(), true)
	equal(t, Selection{Tags: tags, Until: time.UnixMicro(1)}.isLoad(), false)
}

func TestTagsTakeNoRoomFromTheTraceContext(t *testing.T) {
	equal(t, hasRoom(map[string]string{"$tags": "a"}, headersBytesMax), true)
	equal(t, hasRoom(map[string]string{"tags": "a"}, headersBytesMax), false)
}
