// Messages as JSON.

import { createRegistry, type DescFile, type JsonObject, type Message, toJson as write } from "@bufbuild/protobuf";
import * as proto from "./proto.js";

const isFile = (value: object): value is DescFile => "kind" in value && value.kind === "file";
const registry = createRegistry(...Object.values<object>(proto).filter(isFile));

/**
 * An approval, an event or any other message of the API as protobuf JSON, for example for a
 * browser. `JSON.stringify` alone throws, because times are bigints.
 *
 * Fields are in camel case, enums are names such as "APPROVAL_STATE_PENDING", and times are in RFC
 * 3339. Empty strings and lists are included.
 */
export function toJson(message: Message): JsonObject {
  const schema = registry.getMessage(message.$typeName);
  if (!schema) throw new TypeError("toJson takes a message of the API, such as an approval");
  return write(schema, message, { alwaysEmitImplicit: true }) as JsonObject;
}
