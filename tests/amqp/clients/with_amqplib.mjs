// Uses amqplib for a work queue, headers routing and cancellation. Takes the broker's URL.

import assert from "node:assert/strict";
import { once } from "node:events";
import amqp from "amqplib";

const connection = await amqp.connect(process.argv[2]);

async function workQueue() {
  const channel = await connection.createConfirmChannel();
  const { queue } = await channel.assertQueue("amqplib.work", { durable: true });
  const jobs = Array.from({ length: 500 }, (_, number) => `job ${number}`);
  for (const job of jobs) {
    if (!channel.sendToQueue(queue, Buffer.from(job), { persistent: true })) await once(channel, "drain");
  }
  await channel.waitForConfirms();
  await channel.prefetch(10);
  /** @type {string[]} */
  const done = [];
  await new Promise((resolve, reject) => {
    /** @param {amqp.ConsumeMessage | null} message */
    const work = (message) => {
      // Deleting the queue cancels the consumer.
      if (message === null) return;
      const job = message.content.toString();
      if (job === "job 7" && !message.fields.redelivered) return channel.nack(message);
      channel.ack(message);
      if (done.push(job) === jobs.length) resolve(undefined);
    };
    channel.consume(queue, work).catch(reject);
  });
  assert.deepEqual(done.sort(), jobs.sort());
  assert.equal((await channel.deleteQueue(queue)).messageCount, 0);
}

async function headersRouting() {
  const channel = await connection.createChannel();
  const { queue } = await channel.assertQueue("", { exclusive: true });
  await channel.assertExchange("amqplib.reports", "headers", { autoDelete: true });
  await channel.bindQueue(queue, "amqplib.reports", "", { "x-match": "all", format: "pdf", pages: 2 });
  const returned = once(channel, "return");
  const headers = { format: "pdf", pages: 2, price: 1.5, draft: false };
  channel.publish("amqplib.reports", "", Buffer.from("zip"), { headers: { format: "zip" }, mandatory: true });
  channel.publish("amqplib.reports", "", Buffer.from("pdf"), { headers });
  assert.equal((await returned)[0].fields.replyCode, 312);
  const message = await channel.get(queue, { noAck: true });
  assert(message);
  assert.deepEqual([message.content.toString(), message.properties.headers], ["pdf", headers]);
}

async function cancellation() {
  const channel = await connection.createChannel();
  const { queue } = await channel.assertQueue("amqplib.brief");
  const cancelled = new Promise((resolve) => channel.consume(queue, resolve));
  await channel.deleteQueue(queue);
  assert.equal(await cancelled, null);
  const closed = once(channel, "error");
  await assert.rejects(channel.checkQueue(queue));
  assert.equal((await closed)[0].code, 404);
}

await workQueue();
await headersRouting();
await cancellation();
await connection.close();
