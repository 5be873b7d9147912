/**
 * Gates the tools of the AI SDK. While approvers decide, the SDK asks the app for its own approval,
 * and the app waits.
 */

import type { ModelMessage, Tool, ToolApprovalStatus, ToolExecutionOptions, ToolModelMessage, ToolSet } from "ai";
import { ApprovalError, messageForModel } from "./errors.js";
import type { Gate } from "./gate.js";
import type { Operation } from "./operation.js";
import { ApprovalState } from "./proto.js";

/**
 * For each gated tool, a function that returns the operation for a call. If that has no context,
 * the entire input becomes the context.
 */
// biome-ignore lint/suspicious/noExplicitAny: Each function declares the input type of its own tool.
export type Operations = Readonly<Record<string, (input: any) => Operation>>;

/** What the SDK passes about a tool call. */
type Call = Pick<ToolExecutionOptions<unknown>, "toolCallId" | "messages">;

/**
 * The tools with a gate, and how the SDK pauses for them:
 * `generateText({ model, messages, ...gated(gate, tools, operations) })`.
 *
 * If a call waits for approvers, the result has a `tool-approval-request`, whose `reason` is the
 * approval's id. Once all approvals of the message are decided, resume with `resumeMessage`, in
 * this or another process. That approves nothing by itself: the tool asks the authority again
 * before it executes.
 */
export function gated<Tools extends ToolSet>(gate: Gate, tools: Tools, operations: Operations) {
  const toolApproval: Record<string, (input: unknown, call: Call) => Promise<ToolApprovalStatus>> = {};
  const gatedTools: Record<string, Tool> = { ...tools };
  for (const [name, buildOperation] of Object.entries(operations)) {
    const tool: Tool | undefined = tools[name];
    const execute = tool?.execute;
    if (!execute) throw new TypeError(`${name} is not a tool that this app executes`);
    const operation = (input: unknown): Operation => {
      const call = buildOperation(input);
      return { ...call, context: call.context ?? (input as object) };
    };

    toolApproval[name] = async (input, { toolCallId, messages }) => {
      // The SDK asks again when the app resumes. Approval was already requested.
      if (resumedApprovalId(messages, toolCallId)) return "user-approval";
      try {
        const { approval } = await gate.prepareApproval(operation(input));
        if (approval?.state !== ApprovalState.PENDING) return undefined;
        return { type: "user-approval", reason: approval.id };
      } catch (error) {
        if (error instanceof ApprovalError) return undefined; // The tool below tells the model why.
        throw error;
      }
    };

    gatedTools[name] = {
      ...tool,
      execute: async (input: unknown, options: ToolExecutionOptions<unknown>) => {
        const permit = await gate
          .require(operation(input), { approvalId: resumedApprovalId(options.messages, options.toolCallId) })
          .catch((error: unknown) => {
            throw error instanceof ApprovalError ? new Error(messageForModel(error), { cause: error }) : error;
          });
        return permit.run(async () => last(await execute(input as never, options)));
      },
    } as Tool;
  }
  return { tools: gatedTools as Tools, toolApproval };
}

/**
 * The answers to the `tool-approval-request`s of a paused run, for its next message:
 * `{ role: "tool", content }`. Undefined while any of them is still pending, because the SDK needs
 * all answers at once. Also undefined if the run has ended.
 */
export async function resumeMessage(
  gate: Gate,
  messages: readonly ModelMessage[],
  namespace = "default",
): Promise<ToolModelMessage | undefined> {
  const last = messages.filter(({ role }) => role === "assistant").at(-1)?.content ?? "";
  const requests = typeof last === "string" ? [] : last.filter((part) => part.type === "tool-approval-request");
  if (requests.length === 0) return undefined;
  for (const { reason: approvalId } of requests) {
    if (!approvalId) continue;
    const { approval } = await gate.call((approvals, options) =>
      approvals.getApproval({ namespace, approvalId }, options),
    );
    if (approval?.state === ApprovalState.PENDING) return undefined;
  }
  const content = requests.map(({ approvalId }) => ({
    type: "tool-approval-response" as const,
    approvalId,
    approved: true,
  }));
  return { role: "tool", content };
}

/** The approval that a tool call was paused for, if the app is now resuming it. Otherwise empty. */
function resumedApprovalId(messages: readonly ModelMessage[], toolCallId: string): string {
  const parts = messages.flatMap(({ role, content }) =>
    role === "assistant" && typeof content !== "string" ? content : [],
  );
  // Some models reuse tool call ids, so an earlier call can have an approval too. The SDK resumes
  // the calls that the last message answers.
  const last = messages.at(-1);
  const answers = last?.role === "tool" ? last.content : [];
  const request = parts.find(
    (part) =>
      part.type === "tool-approval-request" &&
      part.toolCallId === toolCallId &&
      answers.some((answer) => answer.type === "tool-approval-response" && answer.approvalId === part.approvalId),
  );
  return request?.type === "tool-approval-request" ? (request.reason ?? "") : "";
}

/** The final result of a tool that may stream partial results. */
async function last(result: unknown): Promise<unknown> {
  if (typeof result !== "object" || result === null || !(Symbol.asyncIterator in result)) return result;
  let value: unknown;
  for await (value of result as AsyncIterable<unknown>);
  return value;
}
