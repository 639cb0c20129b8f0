/** Types for the part of dockerode that the tests use. */
declare module "dockerode" {
  interface Stats {
    Id: string;
    State: { ExitCode: number };
    Name: string;
    Config: { Labels: Record<string, string> };
    NetworkSettings: { Networks: Record<string, { IPAddress: string; NetworkID: string }> };
    LogPath: string;
  }
  export interface ServiceSpec {
    Name: string;
    Labels?: Record<string, string>;
    TaskTemplate: {
      ContainerSpec: { Image: string; Env?: string[]; Labels?: Record<string, string>; [field: string]: unknown };
      ForceUpdate?: number;
      [field: string]: unknown;
    };
    [field: string]: unknown;
  }
  interface SwarmObject<Spec> {
    ID: string;
    Version: { Index: number };
    Spec: Spec;
  }
  interface Handle<T> {
    inspect(): Promise<T>;
    update(options: object): Promise<unknown>;
    remove(): Promise<void>;
  }
  interface Service extends Handle<SwarmObject<ServiceSpec> & { UpdateStatus?: { State: string } }> {
    logs(options: object): Promise<Buffer>;
  }
  type Node = SwarmObject<{ Name?: string; Labels: Record<string, string>; Role: string; Availability: string }> & {
    Description: { Hostname: string; Resources: { NanoCPUs: number }; Engine: { EngineVersion: string } };
    Status: { State: string; Addr: string };
    ManagerStatus?: { Leader?: boolean };
  };
  export interface Task {
    ID: string;
    NodeID: string;
    Spec: ServiceSpec["TaskTemplate"];
    Status: { State: string; ContainerStatus?: { ContainerID: string } };
  }
  interface Exec {
    start(options: object): Promise<NodeJS.ReadWriteStream>;
    inspect(): Promise<{ ExitCode: number }>;
  }
  interface Container {
    readonly id: string;
    attach(options: object): Promise<NodeJS.ReadWriteStream>;
    wait(options?: object): Promise<{ StatusCode: number }>;
    start(): Promise<void>;
    logs(options: object): Promise<Buffer>;
    inspect(): Promise<Stats>;
    remove(options?: object): Promise<void>;
    kill(options: object): Promise<void>;
    stop(options: object): Promise<void>;
    pause(): Promise<void>;
    unpause(): Promise<void>;
    exec(options: object): Promise<Exec>;
  }
  export default class Docker {
    constructor(options: { socketPath: string; version?: string; timeout?: number });
    readonly modem: {
      demuxStream(stream: NodeJS.ReadableStream, out: NodeJS.WritableStream, err: NodeJS.WritableStream): void;
    };
    createContainer(options: object): Promise<Container>;
    getContainer(name: string): Container;
    listContainers(): Promise<object[]>;
    getEvents(options: object): Promise<NodeJS.ReadableStream>;
    createVolume(options: object): Promise<object>;
    listVolumes(): Promise<{ Volumes: object[] }>;
    getVolume(name: string): { remove(): Promise<void>; inspect(): Promise<object> };
    listNetworks(options: object): Promise<{ Name: string }[]>;
    version(): Promise<{ ApiVersion: string }>;
    info(): Promise<{ Swarm: { LocalNodeState: string } }>;
    listServices(): Promise<object[]>;
    swarmInit(options: object): Promise<string>;
    swarmInspect(): Promise<SwarmObject<object> & { JoinTokens: { Worker: string } }>;
    swarmUpdate(options: object): Promise<unknown>;
    createService(options: object): Promise<unknown>;
    createService(auth: object, options: object): Promise<unknown>;
    getService(name: string): Service;
    listTasks(options: object): Promise<Task[]>;
    listNodes(): Promise<Node[]>;
    getNode(id: string): Handle<Node>;
    createSecret(options: object): Promise<{ id: string }>;
    getSecret(id: string): Handle<SwarmObject<{ Name: string; Labels: Record<string, string> }>>;
    createNetwork(options: object): Promise<{ id: string }>;
    getNetwork(name: string): {
      inspect(): Promise<{ Id: string; Scope: string }>;
      disconnect(options: object): Promise<void>;
    };
    buildImage(context: { pipe: unknown }, options: object): Promise<NodeJS.ReadableStream>;
    getImage(name: string): { tag(options: object): Promise<void> };
    pruneContainers(): Promise<object>;
    df(): Promise<{ Images: object[] }>;
  }
}
