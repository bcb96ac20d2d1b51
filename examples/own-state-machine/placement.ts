// What the commands do to the rows. Every node runs this code, so it reads no clock, random number or setting.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import type { Database } from "lmdb";
import {
  type Broker,
  type BrokerEpoch,
  BrokerSchema,
  type CreateTopicRequest,
  type Outcome,
  OutcomeSchema,
  type RegisterBrokerRequest,
  type Topic,
  TopicSchema,
} from "./gen/placement_pb.ts";

/** The whole replicated state. The prefix of a key says what its value is. */
export type Rows = Database<Uint8Array, string>;

/** "0" is the character after "/". */
const ALL_BROKERS = { start: "broker/", end: "broker0" };
const ALL_TOPICS = { start: "topic/", end: "topic0" };

function getNumber(rows: Rows, key: string): number | undefined {
  const value = rows.get(key);
  return value && Number(Buffer.from(value).toString());
}

function putNumber(rows: Rows, key: string, value: number): void {
  rows.putSync(key, Buffer.from(String(value)));
}

export function allowedFormat(rows: Rows): number {
  return getNumber(rows, "format") ?? 1;
}

export function allowFormat(rows: Rows, format: number): void {
  putNumber(rows, "format", Math.max(allowedFormat(rows), format));
}

export function liveBrokers(rows: Rows): Broker[] {
  const brokers = Array.from(rows.getRange(ALL_BROKERS), ({ value }) => fromBinary(BrokerSchema, value));
  return brokers.filter(({ expired }) => !expired);
}

export function allTopics(rows: Rows): Iterable<Topic> {
  return rows.getRange(ALL_TOPICS).map(({ value }) => fromBinary(TopicSchema, value));
}

export function getBroker(rows: Rows, id: number): Broker | undefined {
  const value = rows.get(`broker/${id}`);
  return value && fromBinary(BrokerSchema, value);
}

export function getTopic(rows: Rows, name: string): Topic | undefined {
  const value = rows.get(`topic/${name}`);
  return value && fromBinary(TopicSchema, value);
}

export function registerBroker(rows: Rows, { id, address }: RegisterBrokerRequest): Outcome {
  const epoch = (getBroker(rows, id)?.epoch ?? 0n) + 1n;
  const broker = toBinary(BrokerSchema, create(BrokerSchema, { id, address, epoch }));
  rows.putSync(`broker/${id}`, broker);
  return response(broker);
}

/** The broker keeps its partitions, because it may only be cut off, and still serve them. */
export function expireBroker(rows: Rows, { id, epoch }: BrokerEpoch): Outcome {
  const broker = getBroker(rows, id);
  if (broker?.epoch !== epoch) return refusal(Code.NotFound, `broker ${id} has another epoch`);
  const expired = toBinary(BrokerSchema, { ...broker, expired: true });
  rows.putSync(`broker/${id}`, expired);
  return response(expired);
}

/** Each topic continues where the last one has ended. Otherwise the first broker would get every topic of one partition. */
export function createTopic(rows: Rows, { name, partitions }: CreateTopicRequest): Outcome {
  if (rows.doesExist(`topic/${name}`)) return refusal(Code.AlreadyExists, `the topic ${name} exists`);
  const ids = liveBrokers(rows).map(({ id }) => id);
  if (ids.length === 0) return refusal(Code.NotFound, "there is no broker yet");
  const placed = getNumber(rows, "placed") ?? 0;
  putNumber(rows, "placed", placed + partitions);
  ids.push(...ids.splice(0, placed % ids.length));
  const brokers: number[] = [];
  while (brokers.length < partitions) brokers.push(...ids.slice(0, partitions - brokers.length));
  const topic = toBinary(TopicSchema, create(TopicSchema, { name, brokers }));
  rows.putSync(`topic/${name}`, topic);
  return response(topic);
}

function response(value: Uint8Array): Outcome {
  return create(OutcomeSchema, { result: { case: "response", value } });
}

/** A refusal is a result, because an exception in `apply` would stop every node. */
function refusal(code: Code, message: string): Outcome {
  return create(OutcomeSchema, { result: { case: "refusal", value: { code, message } } });
}
