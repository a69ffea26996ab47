-- The tables of a version of the projection. Each version has a schema of its own.

CREATE TABLE progress AS SELECT ''::text AS token, 0::bigint AS last_index;
CREATE TABLE orders (
    subject      text PRIMARY KEY,
    placed_index bigint NOT NULL,
    details      jsonb NOT NULL,
    state        text NOT NULL DEFAULT 'placed',
    events       integer NOT NULL DEFAULT 1
);
