// Does the job that a message's property `job` names, with the usual npm package for it.

import { Reject, handler, put } from "oncue";
import { withDrizzle, withKysely, withPg } from "./jobs/database.js";
import { withAxios, withFetch, withKy } from "./jobs/enrich.js";
import { charge, webhook } from "./jobs/payments.js";
import { download, upload } from "./jobs/s3.js";
import { nextMorning } from "./jobs/time.js";
import { withKeySet, withSecret } from "./jobs/tokens.js";

/** @type {Record<string, (body: unknown) => object | Promise<object>>} */
const JOBS = {
  enrich: withFetch,
  "enrich-axios": withAxios,
  "enrich-ky": withKy,
  sql: withPg,
  "sql-kysely": withKysely,
  "sql-drizzle": withDrizzle,
  s3: upload,
  "s3-get": download,
  jwt: withSecret,
  jwks: withKeySet,
  charge,
  webhook,
  "next-morning": nextMorning,
};

export default handler(async (message) => {
  const { job } = message.metadata().properties;
  if (!Object.hasOwn(JOBS, job)) throw new Reject(`there is no job "${job}"`);
  put("jobs.out", await JOBS[job](message.json()));
});
