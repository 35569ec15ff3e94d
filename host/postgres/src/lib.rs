//! PostgreSQL as the database of a shared store.
