package raftlog_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	raftlog "raftlog.io/sdk/go"
)

// This runs against `raftctl demo`.
func Example() {
	client, err := raftlog.New("127.0.0.1:5001")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx := context.Background()

	receipt, err := client.Append(ctx, raftlog.NewOperation{Subject: "orders/42", Data: []byte("placed")})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("appended at index", receipt.FirstIndex)

	history, err := client.Read(ctx, raftlog.Selection{Subjects: []string{"orders/42"}})
	if err != nil {
		log.Fatal(err)
	}
	for _, operation := range history.Operations {
		fmt.Printf("%d %s\n", operation.Index, operation.Data)
	}
}

// Read, decide, and append only if nothing has changed meanwhile.
func ExampleClient_Command() {
	client, err := raftlog.New("127.0.0.1:5001")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	sell := func(sales []raftlog.Operation) ([]raftlog.NewOperation, error) {
		if len(sales) >= 100 {
			return nil, errors.New("sold out")
		}
		return []raftlog.NewOperation{{Data: []byte("sold")}}, nil
	}
	result, err := client.Command(context.Background(), raftlog.OnSubject("tickets"), sell)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("sold at index", result.FirstIndex)
}

// A rule about two entities: a course has 30 seats, and a student takes at most 5 courses.
func ExampleClient_Command_tags() {
	client, err := raftlog.New("127.0.0.1:5001")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	student, course := "student:7", "course:1"
	filter := raftlog.Filter{Tags: [][]string{{"type:Enrolled", student}, {"type:Enrolled", course}}}
	enrol := func(enrolments []raftlog.Operation) ([]raftlog.NewOperation, error) {
		count := map[string]int{}
		for _, enrolment := range enrolments {
			if slices.Contains(enrolment.Tags, student) && slices.Contains(enrolment.Tags, course) {
				return nil, nil
			}
			for _, tag := range enrolment.Tags {
				count[tag]++
			}
		}
		if count[course] >= 30 || count[student] >= 5 {
			return nil, errors.New("the course is full, or the student has five courses")
		}
		return []raftlog.NewOperation{{Data: []byte("enrolled"), Tags: []string{"type:Enrolled", student, course}}}, nil
	}
	if _, err := client.Command(context.Background(), filter, enrol); err != nil {
		log.Fatal(err)
	}
}

func ExampleClient_Watch() {
	client, err := raftlog.New("127.0.0.1:5001..5005")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	for operation, err := range client.Watch(context.Background(), raftlog.Selection{Prefixes: []string{"orders/"}}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s: %s\n", operation.Subject, operation.Data)
	}
}

// In a pod that mounts the cluster's volume at /var/run/secrets/raftlog.io, the address is enough.
func ExampleNew_kubernetes() {
	client, err := raftlog.New("orders:5001")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
}

// On a host, with the files that "raftctl cert init" has written.
func ExampleWithCertificateFiles() {
	client, err := raftlog.New("node1:5001", raftlog.WithCAFile("peer-ca.crt"), raftlog.WithCertificateFiles("app.crt", "app.key"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
}

func ExampleOutcomeOf() {
	client, err := raftlog.New("127.0.0.1:5001")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	// The client refuses an operation without data by itself.
	_, err = client.Append(context.Background(), raftlog.NewOperation{Subject: "orders/42"})
	switch raftlog.OutcomeOf(err) {
	case raftlog.Appended:
		fmt.Println("it is in the log")
	case raftlog.NotAppended:
		fmt.Println(err)
	case raftlog.Unknown:
		fmt.Println("read the subject to find out")
	}
	// Output: cannot append: an operation is empty: it must have at least 1 byte [INVALID_OPERATION]
}

func ExampleClient_Consume() {
	client, err := raftlog.New("127.0.0.1:5001")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	settings := raftlog.ConsumerSettings{Start: raftlog.StartFirst(), Prefixes: []string{"orders/"}}
	err = client.Consume(ctx, "mailer", settings, func(ctx context.Context, delivery raftlog.Delivery) error {
		fmt.Println(delivery.ID(), delivery.Subject, string(delivery.Data))
		return nil
	}, raftlog.WithDrain(20*time.Second))
	if err != nil {
		log.Fatal(err)
	}
}
