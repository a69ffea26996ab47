package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"

	raftlog "raftlog.io/sdk/go"
)

type sdkStore struct{ client *raftlog.Client }

func connectSDK(members []string) (eventStore, error) {
	client, err := raftlog.New(members[0])
	return sdkStore{client}, err
}

func (s sdkStore) fill(ctx context.Context, batches iter.Seq[[]subjectEvent]) error {
	for batch := range batches {
		operations := make([]raftlog.NewOperation, len(batch))
		for at, event := range batch {
			operations[at] = raftlog.NewOperation{Subject: event.subject, Data: event.data}
		}
		if _, err := s.client.AppendAll(ctx, operations); err != nil {
			return err
		}
	}
	return nil
}

func (s sdkStore) load(ctx context.Context, subject string) (loadedSubject, error) {
	history, err := s.client.Read(ctx, raftlog.Selection{Subjects: []string{subject}})
	loaded := loadedSubject{position: history.SearchedThrough}
	for _, operation := range history.Operations {
		if err := loaded.apply(subject, operation.Data); err != nil {
			return loaded, err
		}
	}
	return loaded, err
}

func (s sdkStore) appendIf(ctx context.Context, event subjectEvent, position uint64) error {
	operation := raftlog.NewOperation{Subject: event.subject, Data: event.data}
	_, err := s.client.Append(ctx, operation, raftlog.IfUnchanged(event.subject, position))
	if _, isConflict := errors.AsType[*raftlog.ConditionFailedError](err); isConflict {
		return errSubjectChanged
	}
	return err
}

// An httpStore uses HTTP/1.1, with an open connection for each caller. It leaves the fill to the SDK.
type httpStore struct {
	eventStore
	client *http.Client
	leader string
}

func connectHTTP(members []string) (eventStore, error) {
	sdk, err := connectSDK(members)
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *callers}}
	return httpStore{eventStore: sdk, client: client, leader: members[0]}, err
}

func (s httpStore) load(ctx context.Context, subject string) (loaded loadedSubject, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.leader+"/v1/operations?subject="+url.QueryEscape(subject), nil)
	if err != nil {
		return loaded, err
	}
	response, err := s.client.Do(request)
	if err != nil {
		return loaded, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		problem, _ := io.ReadAll(response.Body) // The status is enough.
		return loaded, fmt.Errorf("a load of %s got %s: %q", subject, response.Status, problem)
	}
	loaded.position, err = strconv.ParseUint(response.Header.Get("Raftlog-Searched-Through"), 10, 64)
	for lines := json.NewDecoder(response.Body); err == nil; {
		var operation struct {
			Data string `json:"data"`
		}
		if err = lines.Decode(&operation); err == nil {
			err = loaded.apply(subject, []byte(operation.Data))
		}
	}
	if err == io.EOF {
		return loaded, nil
	}
	return loaded, err
}

func (s httpStore) appendIf(ctx context.Context, event subjectEvent, position uint64) error {
	query := url.Values{"subject": {event.subject}, "unchanged_since": {strconv.FormatUint(position, 10)}}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.leader+"/v1/operations?"+query.Encode(), bytes.NewReader(event.data))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/octet-stream")
	response, err := s.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("an append to %s got %s: %q", event.subject, response.Status, body)
	}
	return err
}
