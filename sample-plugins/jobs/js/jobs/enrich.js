// Validates an order and adds its customer's details, with each of three HTTP clients.

import axios from "axios";
import ky, { HTTPError } from "ky";
import { Reject } from "oncue";
import * as z from "zod/mini";
import { Order, setting, validate } from "./input.js";

const Customer = z.object({ name: z.string(), tier: z.string() });

const TIMEOUT = 10_000;

/**
 * @param {(url: string) => Promise<unknown>} load returns undefined for the status 404
 * @returns {(body: unknown) => Promise<object>}
 */
const enrich = (load) => async (body) => {
  const order = validate(Order, body);
  const found = await load(
    `${setting("customers-url")}/${encodeURIComponent(order.customer)}.json`,
  );
  if (found === undefined) throw new Reject(`there is no customer "${order.customer}"`);
  return { ...order, ...Customer.parse(found) };
};

export const withFetch = enrich(async (url) => {
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT) });
  if (response.status === 404) return undefined;
  if (!response.ok) throw new Error(`${url} responded with ${response.status}`);
  return response.json();
});

export const withAxios = enrich(async (url) => {
  try {
    return (await axios.get(url, { timeout: TIMEOUT })).data;
  } catch (error) {
    if (axios.isAxiosError(error) && error.status === 404) return undefined;
    throw error;
  }
});

export const withKy = enrich(async (url) => {
  try {
    return await ky.get(url, { timeout: TIMEOUT }).json();
  } catch (error) {
    if (error instanceof HTTPError && error.response.status === 404) return undefined;
    throw error;
  }
});
