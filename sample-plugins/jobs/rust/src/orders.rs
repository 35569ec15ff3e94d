//! Validates orders, and enriches or books them.

use std::num::NonZeroU64;

use oncue_kit::{Result, Value, http, json, reject, sql};
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;

use crate::{RESERVED, setting};

const UNIQUE_VIOLATION: &str = "23505";

#[derive(Deserialize)]
pub struct Order {
    #[serde(rename = "order")]
    id: String,
    customer: String,
    amount: NonZeroU64,
}

impl Order {
    fn validate(&self) -> Result {
        if self.id.is_empty() || self.customer.is_empty() {
            return Err(reject("an order needs an id and a customer"));
        }
        Ok(())
    }
}

#[derive(Deserialize)]
struct Customer {
    name: String,
    tier: String,
}

/// Adds the customer's details to an order.
pub fn enrich(order: Order) -> Result<Value> {
    order.validate()?;
    let id = utf8_percent_encode(&order.customer, RESERVED);
    let response = http::get(&format!("{}/{id}.json", setting("customers-url")?))?;
    if response.status == 404 {
        return Err(reject(format!("there is no customer {:?}", order.customer)));
    }
    let customer: Customer = response.error_for_status()?.json()?;
    Ok(json!({
        "order": order.id, "customer": order.customer, "amount": order.amount,
        "name": customer.name, "tier": customer.tier,
    }))
}

/// Inserts an order. The row, the result and the removal of the message commit together.
pub fn book(order: Order) -> Result<Value> {
    order.validate()?;
    match sql::execute(
        "INSERT INTO orders (id, customer, amount) VALUES ($1, $2, $3)",
        &[&order.id, &order.customer, &order.amount.get()],
    ) {
        Err(error) if error.sqlstate() == Some(UNIQUE_VIOLATION) => {
            return Err(reject(format!("order {:?} is already booked", order.id)));
        }
        inserted => inserted?,
    };
    let total: i64 = sql::query_one(
        "SELECT sum(amount) FROM orders WHERE customer = $1",
        &[&order.customer],
    )?;
    Ok(json!({"order": order.id, "total": total}))
}
