/** The calls with which a manager finds, fetches and relays images. */
import { create } from "@bufbuild/protobuf";
import * as z from "zod";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { digestPattern } from "../../base/image-reference.ts";
import { containerOf } from "../specs/image-pin.ts";
import { type CallRequest, messageField, nodeCall, noFields } from "./node-call.ts";

const digest = z.string().regex(digestPattern);

/** What a node knows about a tag. It reports an age instead of a time, because the nodes' clocks may differ. */
const tagResponse = z
  .object({
    variants: z.array(z.object({ id: digest, platform: z.string() })),
    // A larger age would overflow the times that the manager stores.
    ageMs: z.number().min(-1e14).max(1e14),
    fromRegistry: z.boolean(),
    digests: z.array(digest).default([]),
    platforms: z.array(z.string()).optional(),
    createdMs: z.number(),
  })
  .nullable();

const wantedImage = z.object({ reference: z.string(), platform: z.string() });

export const imageCalls = {
  tag: nodeCall(
    { method: "GET", path: "/skein/v1/images/tag", fieldsIn: "query" },
    { request: z.object({ name: z.string() }), response: tagResponse },
  ),
  clock: nodeCall(
    { method: "GET", path: "/skein/v1/images/clock", fieldsIn: "query" },
    { request: noFields, response: z.number() },
  ),
  holds: nodeCall(
    { method: "GET", path: "/skein/v1/images/holds", fieldsIn: "query" },
    { request: wantedImage, response: z.boolean() },
  ),
  send: nodeCall(
    { method: "POST", path: "/skein/v1/images/send", fieldsIn: "query" },
    { request: wantedImage.extend({ manager: z.string().min(1), token: z.string().min(1) }), response: noFields },
  ),
  fetch: nodeCall(
    { method: "POST", path: "/skein/v1/images/fetch", fieldsIn: "body" },
    {
      request: z.object({
        Spec: messageField(ContainerSpecSchema),
        Labels: z.record(z.string(), z.string()).nullish(),
      }),
      response: noFields,
      timeoutMs: () => 0,
    },
  ),
};

/**
 * Builds the request to fetch a task's image. The node may never be assigned the task, so the request contains only the
 * fields that the fetch needs.
 */
export function imageFetchRequest(task: Task): CallRequest<typeof imageCalls.fetch> {
  const { image = "", imagePin, registryImage, pullOptions } = containerOf(task.spec) ?? {};
  return {
    Spec: { ...create(ContainerSpecSchema, { image }), imagePin, registryImage, pullOptions },
    Labels: task.serviceAnnotations?.labels,
  };
}
