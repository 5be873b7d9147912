// Checks the types of a request's fields. Protobuf would send the number 4711 as the string "4711",
// and any object as "[object Object]", so plain JavaScript could send what its author never meant.

import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import type { Transport } from "@connectrpc/connect";
import { InvalidOperation } from "./errors.js";

/**
 * Refuses a unary call before it is sent. An interceptor would be too late: by then, a `null` has
 * become an unset field, and a stop without a workspace stops all of them.
 */
export function checkingTypes(transport: Transport): Transport {
  return {
    async unary(method, signal, timeoutMs, header, input, values) {
      checkFields(method.input, input);
      return transport.unary(method, signal, timeoutMs, header, input, values);
    },
    stream: transport.stream.bind(transport),
  };
}

/** Throws `InvalidOperation`, which names every field of the wrong type. */
export function checkFields(schema: DescMessage, fields: object): void {
  const problems = typeProblems(schema, fields);
  if (problems.length > 0) throw new InvalidOperation(problems.join("; "));
}

/** A sentence for each value that its field cannot hold. None of them quotes the value. */
export function typeProblems(schema: DescMessage, fields: object): string[] {
  return schema.fields.flatMap((field) => {
    const value: unknown = Reflect.get(fields, field.localName);
    if (value === undefined) return [];
    if (field.fieldKind !== "list") return valueProblems(field, field.localName, value);
    if (!Array.isArray(value)) return [`${field.localName} must be an array, not ${typeOf(value)}`];
    return value.flatMap((item, index) => valueProblems(field, `${field.localName}[${index}]`, item));
  });
}

function valueProblems(field: DescField, name: string, value: unknown): string[] {
  const expected = expectedType(field);
  if (expected && typeOf(value) !== expected) return [`${name} must be of type ${expected}, not ${typeOf(value)}`];
  // The encoder would replace it, and the approval would be for another operation.
  if (typeof value === "string" && !value.isWellFormed()) return [`${name} contains an unpaired surrogate`];
  // A context is any JSON, and has its own checks.
  if (!field.message?.typeName.startsWith("approvals.")) return [];
  return typeProblems(field.message, value as object).map((problem) => `${name}.${problem}`);
}

/** Undefined for integers and bytes, which the encoder checks itself. */
function expectedType(field: DescField): string | undefined {
  if (field.message) return "object";
  if (field.enum) return "number";
  if (field.scalar === ScalarType.STRING) return "string";
  return field.scalar === ScalarType.BOOL ? "boolean" : undefined;
}

function typeOf(value: unknown): string {
  if (value === null) return "null";
  return Array.isArray(value) ? "array" : typeof value;
}
