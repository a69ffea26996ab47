package main

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const uniqueViolation = "23505"

// A postgresStore needs one prepared statement for a load, and one for an append. A unique index enforces the condition.
type postgresStore struct {
	pool    *pgxpool.Pool
	members []string
}

func connectPostgres(members []string) (eventStore, error) {
	return openPostgres(members, min(*callers, *connections), "")
}

// openPostgres opens all connections to the primary, which is the first member. The settings continue the query of its URL.
func openPostgres(members []string, size int, settings string) (postgresStore, error) {
	url := fmt.Sprintf("postgres://benchmark@%s/postgres?sslmode=disable&pool_max_conns=%d%s", members[0], size, settings)
	pool, err := pgxpool.New(context.Background(), url)
	store := postgresStore{pool: pool, members: members}
	if err != nil {
		return store, err
	}
	if err := store.awaitStandbys(); err != nil {
		return store, err
	}
	for range size {
		connection, err := pool.Acquire(context.Background())
		if err != nil {
			return store, err
		}
		defer connection.Release()
	}
	return store, nil
}

// awaitStandbys waits until every standby counts for commits, and has replayed all of them.
func (s postgresStore) awaitStandbys() error {
	const query = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND replay_lsn >= pg_current_wal_flush_lsn()"
	_, err := eventually("the standbys of PostgreSQL", s.members[1:], func(ctx context.Context, standbys []string) (current int, err error) {
		if err = s.pool.QueryRow(ctx, query).Scan(&current); err == nil && current != len(standbys) {
			err = fmt.Errorf("%d of %d are synchronous and current", current, len(standbys))
		}
		return current, err
	})
	return err
}

func (s postgresStore) fill(ctx context.Context, batches iter.Seq[[]subjectEvent]) error {
	if _, err := s.pool.Exec(ctx, "CREATE TABLE IF NOT EXISTS events (subject text NOT NULL, version int NOT NULL, data bytea NOT NULL)"); err != nil {
		return err
	}
	for batch := range batches {
		rows := pgx.CopyFromSlice(len(batch), func(at int) ([]any, error) {
			return []any{batch[at].subject, batch[at].version, batch[at].data}, nil
		})
		if _, err := s.pool.CopyFrom(ctx, pgx.Identifier{"events"}, []string{"subject", "version", "data"}, rows); err != nil {
			return err
		}
	}
	// The pages are as full as random inserts leave them. Fuller pages would all split during the measurement.
	return s.finishFill(ctx, "CREATE UNIQUE INDEX IF NOT EXISTS versions ON events (subject, version) WITH (fillfactor = 70)")
}

func (s postgresStore) finishFill(ctx context.Context, createIndex string) error {
	for _, statement := range []string{createIndex, "VACUUM ANALYZE events"} {
		if _, err := s.pool.Exec(ctx, statement); err != nil {
			return err
		}
	}
	return s.awaitStandbys()
}

func (s postgresStore) load(ctx context.Context, subject string) (loaded loadedSubject, err error) {
	rows, err := s.pool.Query(ctx, "SELECT data FROM events WHERE subject = $1 ORDER BY version", subject)
	if err != nil {
		return loaded, err
	}
	var data []byte
	_, err = pgx.ForEachRow(rows, []any{&data}, func() error { return loaded.apply(subject, data) })
	loaded.position = uint64(loaded.version)
	return loaded, err
}

func (s postgresStore) appendIf(ctx context.Context, event subjectEvent, position uint64) error {
	_, err := s.pool.Exec(ctx, "INSERT INTO events VALUES ($1, $2, $3)", event.subject, int64(position+1), event.data)
	if rejection, isRejection := errors.AsType[*pgconn.PgError](err); isRejection && rejection.Code == uniqueViolation {
		return errSubjectChanged
	}
	return err
}
