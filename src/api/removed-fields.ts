/** Fields that API 1.52 removed from responses. Only clients that request that version or a later one lose them. */
import { isObject } from "../base/collections/object.ts";
import type { Json } from "../engine/types.ts";

const without = (document: unknown, drop: (name: string, value: unknown) => boolean): Json =>
  Object.fromEntries(Object.entries(isObject(document) ? document : {}).filter(([name, value]) => !drop(name, value)));

const isEmpty = (value: unknown): boolean => !value || (typeof value === "object" && Object.keys(value).length === 0);

export const eventSince152 = (event: unknown): Json =>
  without(event, (name) => ["status", "id", "from"].includes(name));

export const containerSince152 = (container: Json): Json => ({
  ...container,
  HostConfig: without(container.HostConfig, (name) => name === "KernelMemory" || name === "KernelMemoryTCP"),
  Config: without(container.Config, (name, value) => name === "MacAddress" || (name === "OnBuild" && isEmpty(value))),
  NetworkSettings: without(
    container.NetworkSettings,
    (name) => !["SandboxID", "SandboxKey", "Ports", "Networks"].includes(name),
  ),
});

export const imageSince152 = (image: Json): Json => ({
  ...without(image, (name, value) => ["Parent", "Comment", "DockerVersion", "Author"].includes(name) && isEmpty(value)),
  Config: without(image.Config, (_, value) => isEmpty(value)),
});
