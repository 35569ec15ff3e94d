CREATE TABLE accounts (
    name    text PRIMARY KEY,
    balance numeric(14, 2) NOT NULL CHECK (balance >= 0)
);

-- No constraint on "payment" is needed to stop a redelivered message from being booked twice.
CREATE TABLE bookings (
    number    bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    payment   text NOT NULL,
    payer     text NOT NULL REFERENCES accounts,
    payee     text NOT NULL REFERENCES accounts,
    amount    numeric(14, 2) NOT NULL CHECK (amount > 0 AND amount <> 'NaN'),
    booked_at timestamptz NOT NULL DEFAULT now()
);
