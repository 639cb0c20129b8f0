/**
 * Encodes and decodes the messages that carry log lines. Each line repeats its task's three IDs and its attributes, on
 * which the protobuf library would spend most of a stream's time. Here it handles each of them once for a batch, whose
 * lines then share the decoded objects.
 */
import { type DescMessage, fromBinary, type Message, toBinary } from "@bufbuild/protobuf";
import { BinaryReader, BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import {
  type LogContext,
  LogContextSchema,
  type LogMessage,
  LogMessageSchema,
  PublishLogsMessageSchema,
  SubscribeLogsMessageSchema,
} from "#proto/docker/swarmkit/logbroker_pb.js";

const tagOf = (number: number, type: WireType) => (number << 3) | type;
const { field } = LogMessageSchema;
const CONTEXT = tagOf(field.context.number, WireType.LengthDelimited);
const TIMESTAMP = tagOf(field.timestamp.number, WireType.LengthDelimited);
const STREAM = tagOf(field.stream.number, WireType.Varint);
const DATA = tagOf(field.data.number, WireType.LengthDelimited);
const ATTRIBUTE = tagOf(field.attrs.number, WireType.LengthDelimited);
const SECONDS = tagOf(1, WireType.Varint);
const NANOS = tagOf(2, WireType.Varint);

const noData = new Uint8Array(0);
const noAttributes: LogMessage["attrs"] = [];

/** The tag of the lines, by the type of their batch. */
const lineTags = new Map<DescMessage, number>(
  [PublishLogsMessageSchema, SubscribeLogsMessageSchema].map((type) => [
    type,
    tagOf(type.field.messages.number, WireType.LengthDelimited),
  ]),
);

type LogBatch = Message & { messages?: LogMessage[] };

/** Returns undefined for another type of message. */
export function encodeLogBatch(type: DescMessage, batch: LogBatch): Uint8Array | undefined {
  const lineTag = lineTags.get(type);
  if (!lineTag) return undefined;
  const contexts = new Map<LogContext, Uint8Array>();
  const attributes = new Map<LogMessage["attrs"], Uint8Array>();
  const encodeContext = (context: LogContext) => toBinary(LogContextSchema, context);
  const encodeAttributes = (attrs: LogMessage["attrs"]) =>
    toBinary(LogMessageSchema, { $typeName: LogMessageSchema.typeName, stream: 0, data: noData, attrs });
  const envelope: LogBatch = { ...batch, messages: [] };
  const writer = new BinaryWriter().raw(toBinary(type, envelope));
  for (const { context, timestamp, stream, data, attrs } of batch.messages ?? []) {
    writer.uint32(lineTag).fork();
    if (context) writer.uint32(CONTEXT).bytes(contexts.getOrInsertComputed(context, encodeContext));
    if (timestamp)
      writer
        .uint32(TIMESTAMP)
        .fork()
        .uint32(SECONDS)
        .int64(timestamp.seconds)
        .uint32(NANOS)
        .int32(timestamp.nanos)
        .join();
    writer.uint32(STREAM).int32(stream).uint32(DATA).bytes(data);
    if (attrs.length > 0) writer.raw(attributes.getOrInsertComputed(attrs, encodeAttributes));
    writer.join();
  }
  return writer.finish();
}

class LineReader extends BinaryReader {
  readonly #bytes: Buffer;
  readonly #contexts = new Map<string, LogContext>();
  readonly #attributes = new Map<string, LogMessage["attrs"]>();

  constructor(bytes: Uint8Array) {
    super(bytes);
    this.#bytes = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  }

  /** Reads the length that precedes a field's value, and returns the value's end. */
  #end(): number {
    const length = this.uint32();
    return this.pos + length;
  }

  /** Reads `tag` if it comes next. Every tag of a line has one byte. */
  #takes(tag: number, end: number): boolean {
    if (this.pos >= end || this.#bytes[this.pos] !== tag) return false;
    this.pos++;
    return true;
  }

  /** The library decodes a line whose fields are not the known ones in their order, and rejects a malformed one. */
  line(): LogMessage {
    const end = this.#end();
    const start = this.pos;
    if (end > this.len) throw new RangeError("premature EOF");
    const line = this.#orderedLine(end);
    this.pos = end;
    return line ?? fromBinary(LogMessageSchema, this.#bytes.subarray(start, end));
  }

  #orderedLine(end: number): LogMessage | undefined {
    if (!this.#takes(CONTEXT, end)) return undefined;
    const contextEnd = this.#end();
    const context = this.#shared(this.#contexts, this.pos, contextEnd, decodeContext);
    this.pos = contextEnd;
    if (!this.#takes(TIMESTAMP, end)) return undefined;
    const timeEnd = this.#end();
    const seconds = this.#takes(SECONDS, timeEnd) ? BigInt(this.int64()) : 0n;
    const nanos = this.#takes(NANOS, timeEnd) ? this.int32() : 0;
    if (this.pos !== timeEnd) return undefined;
    const stream = this.#takes(STREAM, end) ? this.int32() : 0;
    const data = this.#takes(DATA, end) ? this.bytes() : noData;
    const attributesStart = this.pos;
    while (this.#takes(ATTRIBUTE, end)) this.pos = this.#end();
    if (this.pos !== end) return undefined;
    const attrs =
      attributesStart === end ? noAttributes : this.#shared(this.#attributes, attributesStart, end, decodeAttributes);
    const timestamp = { $typeName: "google.protobuf.Timestamp", seconds, nanos } as const;
    return { $typeName: LogMessageSchema.typeName, context, timestamp, stream, data, attrs };
  }

  #shared<T>(known: Map<string, T>, start: number, end: number, decode: (bytes: Buffer) => T): T {
    const key = this.#bytes.toString("latin1", start, end);
    return known.get(key) ?? known.getOrInsert(key, decode(this.#bytes.subarray(start, end)));
  }
}

const decodeContext = (bytes: Buffer) => fromBinary(LogContextSchema, bytes);
const decodeAttributes = (bytes: Buffer) => fromBinary(LogMessageSchema, bytes).attrs;

/** Returns undefined for another type of message. */
export function decodeLogBatch(type: DescMessage, bytes: Uint8Array): LogBatch | undefined {
  const lineTag = lineTags.get(type);
  if (!lineTag) return undefined;
  const reader = new LineReader(bytes);
  const messages: LogMessage[] = [];
  const envelope = new BinaryWriter();
  while (reader.pos < reader.len) {
    const [number, wireType] = reader.tag();
    if (tagOf(number, wireType) === lineTag) messages.push(reader.line());
    else envelope.tag(number, wireType).raw(reader.skip(wireType, number));
  }
  return { ...fromBinary(type, envelope.finish()), messages };
}
