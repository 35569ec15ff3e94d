// Calls Stripe's API, and verifies its webhooks.

import { Reject } from "oncue";
import Stripe from "stripe";
import * as z from "zod/mini";
import { Order, setting, text, validate } from "./input.js";

const Webhook = z.object({ payload: text, signature: text });

/** @param {unknown} body */
export async function charge(body) {
  const { order, customer, amount } = validate(Order, body);
  const { protocol, hostname, port } = new URL(setting("stripe-url"));
  const stripe = new Stripe(setting("stripe-key"), {
    protocol: protocol === "http:" ? "http" : "https",
    host: hostname,
    port: port || undefined,
    telemetry: false,
  });
  // The request is outside the unit of work, so the key keeps a retry from charging twice.
  const options = { idempotencyKey: order };
  const payment = await stripe.paymentIntents.create(
    { amount, customer, currency: "eur" },
    options,
  );
  return { order, payment: payment.id };
}

/** @param {unknown} body */
export async function webhook(body) {
  const { payload, signature } = validate(Webhook, body);
  try {
    const secret = setting("stripe-webhook-secret");
    return { event: (await Stripe.webhooks.constructEventAsync(payload, signature, secret)).type };
  } catch (error) {
    if (!(error instanceof Stripe.errors.StripeSignatureVerificationError)) throw error;
    throw new Reject("the webhook's signature is not valid");
  }
}
