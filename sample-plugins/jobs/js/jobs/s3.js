// Uploads and downloads objects with the AWS SDK.

import { GetObjectCommand, NoSuchKey, PutObjectCommand, S3Client } from "@aws-sdk/client-s3";
import { Reject } from "oncue";
import * as z from "zod/mini";
import { setting, text, validate } from "./input.js";

const Upload = z.object({ key: text, text: z.string() });
const Download = z.object({ key: text });

const connect = () =>
  new S3Client({
    endpoint: setting("s3-endpoint"),
    region: setting("s3-region"),
    forcePathStyle: true,
    credentials: {
      accessKeyId: setting("s3-access-key"),
      secretAccessKey: setting("s3-secret-key"),
    },
  });

/** @param {unknown} body */
export async function upload(body) {
  const { key, text: Body } = validate(Upload, body);
  await connect().send(new PutObjectCommand({ Bucket: setting("s3-bucket"), Key: key, Body }));
  return { key };
}

/** @param {unknown} body */
export async function download(body) {
  const { key } = validate(Download, body);
  try {
    const command = new GetObjectCommand({ Bucket: setting("s3-bucket"), Key: key });
    const { Body } = await connect().send(command);
    return { key, text: await Body?.transformToString() };
  } catch (error) {
    throw error instanceof NoSuchKey ? new Reject(`there is no object "${key}"`) : error;
  }
}
