-- The tables of the checkout and the outbox.

CREATE TABLE shop.checkouts (id text PRIMARY KEY, customer text NOT NULL);

CREATE TABLE shop.outbox (
    id       uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    position bigint GENERATED ALWAYS AS IDENTITY UNIQUE,
    subject  text NOT NULL CHECK (subject ~ '^orders/[!-~]{1,200}$'),
    type     text NOT NULL CHECK (type ~ '^[a-z-]{1,64}$'),
    data     text NOT NULL CHECK (octet_length(data) BETWEEN 1 AND 4096) CHECK (data::jsonb IS NOT NULL)
);
