// Inserts an order and returns its customer's total, with plain SQL and with two query builders.

import { eq, sum } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { bigint, pgTable, text } from "drizzle-orm/pg-core";
import { Kysely, PostgresDialect } from "kysely";
import { Reject } from "oncue";
import { DatabaseError, Pool, query } from "pg";
import { Order, validate } from "./input.js";

/** @typedef {{ id: string, customer: string, amount: number }} Row */

const UNIQUE_VIOLATION = "23505";

/**
 * @param {(row: Row) => Promise<unknown>} insert returns the customer's total
 * @returns {(body: unknown) => Promise<object>}
 */
const book = (insert) => async (body) => {
  const { order, customer, amount } = validate(Order, body);
  try {
    // A sum of bigint is numeric, which arrives as a string.
    return { order, total: BigInt(String(await insert({ id: order, customer, amount }))) };
  } catch (error) {
    // Drizzle wraps the error.
    const cause = error instanceof Error && error.cause ? error.cause : error;
    if (!(cause instanceof DatabaseError && cause.code === UNIQUE_VIOLATION)) throw error;
    throw new Reject(`the order "${order}" exists already`);
  }
};

export const withPg = book(async ({ id, customer, amount }) => {
  await query("INSERT INTO orders VALUES ($1, $2, $3)", [id, customer, amount]);
  const { rows } = await query("SELECT sum(amount) FROM orders WHERE customer = $1", [customer]);
  return rows[0].sum;
});

/** @type {Kysely<{ orders: Row }>} */
const kysely = new Kysely({ dialect: new PostgresDialect({ pool: new Pool() }) });

export const withKysely = book((row) =>
  kysely.transaction().execute(async (transaction) => {
    await transaction.insertInto("orders").values(row).execute();
    const { total } = await transaction
      .selectFrom("orders")
      .select(({ fn }) => fn.sum("amount").as("total"))
      .where("customer", "=", row.customer)
      .executeTakeFirstOrThrow();
    return total;
  }),
);

const orders = pgTable("orders", {
  id: text().primaryKey(),
  customer: text().notNull(),
  amount: bigint({ mode: "number" }).notNull(),
});
const database = drizzle({ client: new Pool() });

export const withDrizzle = book((row) =>
  database.transaction(async (transaction) => {
    await transaction.insert(orders).values(row);
    const [{ total }] = await transaction
      .select({ total: sum(orders.amount) })
      .from(orders)
      .where(eq(orders.customer, row.customer));
    return total;
  }),
);
