//go:build !any_sdk

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const serializationFailure = "40001"

// A taggedPostgresStore has the tags in an array with a GIN index. A command is a serializable transaction of two round trips.
type taggedPostgresStore struct{ postgresStore }

func connectTaggedPostgres(members []string) (tagStore, error) {
	// The statistics of an array do not show how rare a tag is. The check of conflicts needs two connections.
	const settings = "&plan_cache_mode=force_generic_plan&enable_seqscan=off&max_parallel_workers_per_gather=0&maintenance_work_mem=1GB"
	store, err := openPostgres(members, max(min(*callers, *connections), 2), settings)
	return taggedPostgresStore{store}, err
}

func (s taggedPostgresStore) fill(ctx context.Context, count int, event func(int) taggedEvent) error {
	if _, err := s.pool.Exec(ctx, "CREATE TABLE events (position bigserial, tags text[] NOT NULL, data bytea NOT NULL)"); err != nil {
		return err
	}
	rows := pgx.CopyFromSlice(count, func(number int) ([]any, error) {
		e := event(number)
		return []any{e.tags, e.data}, nil
	})
	if _, err := s.pool.CopyFrom(ctx, pgx.Identifier{"events"}, []string{"tags", "data"}, rows); err != nil {
		return err
	}
	// With fastupdate, each read would lock the whole index, and conflict with every insert.
	return s.finishFill(ctx, "CREATE INDEX ON events USING gin (tags) WITH (fastupdate = off)")
}

func (s taggedPostgresStore) command(ctx context.Context, tags []string, decide decider) error {
	connection, err := s.pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer connection.Release()
	for range attemptsMax {
		err = transact(ctx, connection.Conn(), tags, decide)
		if rejection, isRejection := errors.AsType[*pgconn.PgError](err); !isRejection || rejection.Code != serializationFailure {
			return err
		}
		// A failed COMMIT has ended the transaction.
		if connection.Conn().PgConn().TxStatus() != 'I' {
			if _, err := connection.Exec(ctx, "ROLLBACK"); err != nil {
				return err
			}
		}
	}
	return fmt.Errorf("a command failed %d times: %w", attemptsMax, err)
}

func transact(ctx context.Context, connection *pgx.Conn, tags []string, decide decider) error {
	var events []taggedEvent
	var read, write pgx.Batch
	read.Queue("BEGIN ISOLATION LEVEL SERIALIZABLE")
	read.Queue("SELECT tags, data FROM events WHERE tags && $1 ORDER BY position", tags).Query(func(rows pgx.Rows) (err error) {
		events, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (event taggedEvent, err error) {
			err = row.Scan(&event.tags, &event.data)
			return event, err
		})
		return err
	})
	if err := connection.SendBatch(ctx, &read).Close(); err != nil {
		return err
	}
	event, err := decide(events)
	if err != nil {
		return err
	}
	write.Queue("INSERT INTO events (tags, data) VALUES ($1, $2)", event.tags, event.data)
	write.Queue("COMMIT")
	return connection.SendBatch(ctx, &write).Close()
}
