/**
 * Gates the tools of the AI SDK. While approvers decide, the SDK asks the app for its own approval,
 * and the app waits.
 */

import { inspect } from "node:util";
import type {
  ModelMessage,
  SingleToolApprovalFunction,
  Tool,
  ToolApprovalResponse,
  ToolApprovalStatus,
  ToolCallPart,
  ToolExecutionOptions,
  ToolSet,
} from "ai";
import sdk from "ai/package.json" with { type: "json" };
import { ApprovalError, messageForModel } from "./errors.js";
import type { Gate } from "./gate.js";
import type { Operation } from "./operation.js";
import { ApprovalState } from "./proto.js";

const MIN_SDK_VERSION = "7.1.5";

// A range in `peerDependencies` would also bind those who never import this module. Another version
// may ignore `toolApproval`, and with it the app's own rules.
if (!sdk.version.startsWith("7.") || sdk.version.localeCompare(MIN_SDK_VERSION, "en", { numeric: true }) < 0) {
  throw new Error(`approval-client/ai needs ai@^${MIN_SDK_VERSION}, but ${sdk.version} is installed`);
}

/**
 * For each gated tool, a function that returns the operation for a call. If that has no context,
 * the entire input becomes the context. Your own context replaces the input, so the approval does
 * not cover a field that it omits.
 */
// biome-ignore lint/suspicious/noExplicitAny: Each function declares the input type of its own tool.
export type Operations = Readonly<Record<string, (input: any) => Operation>>;

// biome-ignore lint/suspicious/noExplicitAny: Each rule declares the types of its own tool.
type Rule = SingleToolApprovalFunction<any, any, any>;

/** The app's own approval rules by tool name, as in the SDK's `toolApproval`. */
export type AppRules = Readonly<Record<string, ToolApprovalStatus | Rule>>;

/** The `reason` of a gated tool's `tool-approval-request`, which holds it as JSON. */
export interface Pause {
  /** The approval's id. Empty if the call waits only for the app. */
  readonly approval: string;
  readonly namespace: string;
  /** Whether the app's own rule applies too, so that only the app may answer. */
  readonly needsAppApproval: boolean;
  readonly appReason?: string | undefined;
}

/** A call that waits for the app. */
export interface OtherPause {
  readonly call: ToolCallPart;
  /** The SDK's id for the `tool-approval-response`. Absent if the call needs a `tool-result`. */
  readonly approvalId?: string;
  /** The reason that the app's rule gave. */
  readonly reason?: string | undefined;
}

/** A new message arrived while a tool call waited, so the SDK will never run it. */
export class PauseDropped extends ApprovalError {
  override readonly name = "PauseDropped";

  constructor(
    message: string,
    /** The approval that the call waited for. To give the call up, withdraw it. */
    readonly approvalId: string,
    readonly namespace: string,
  ) {
    super(message);
  }
}

/**
 * The tools with a gate, and how the SDK pauses for them:
 * `generateText({ model, messages, ...gated(gate, tools, operations) })`.
 *
 * If a call waits for approvers, the result has a `tool-approval-request`, whose `reason` is a
 * `Pause`. Resume with `prepareResume`, in this or another process.
 *
 * Pass your own `toolApproval` rules as `appRules`, and never replace the returned ones. A gated
 * tool with such a rule, or with `needsApproval`, runs only if both the app and the approvers agree.
 */
export function gated<Tools extends ToolSet>(
  gate: Gate,
  tools: Tools,
  operations: Operations,
  appRules: AppRules = {},
) {
  // Spreading a function would silently drop the app's rules.
  if (typeof appRules !== "object") throw new TypeError("pass the app's rules as an object, by tool name");
  const toolApproval = { ...appRules };
  const gatedTools: Record<string, Tool> = { ...tools };
  for (const [name, buildOperation] of Object.entries(operations)) {
    const tool: Tool | undefined = tools[name];
    const execute = tool?.execute;
    if (!execute) throw new TypeError(`${name} is not a tool that this app executes`);
    const operation = (input: unknown): Operation => {
      const call = buildOperation(input);
      return { ...call, context: call.context ?? (input as object) };
    };

    toolApproval[name] = async (input, call) => {
      const app = await appStatus(tool, appRules[name], input, call);
      if (app.type === "denied") return app;
      // The SDK asks again when the app resumes. Approval was already requested.
      if (resumedApprovalId(call.messages, call.toolCallId)) return "user-approval";
      const { approval } = await gate.prepareApproval(operation(input)).catch((error: unknown) => {
        // The tool below tells the model why.
        if (error instanceof ApprovalError) return { approval: undefined };
        throw error;
      });
      const needsAppApproval = app.type === "user-approval";
      if (!needsAppApproval && approval?.state !== ApprovalState.PENDING) return undefined;
      const { id = "", namespace = "" } = approval ?? {};
      const pause: Pause = { approval: id, namespace, needsAppApproval, appReason: app.reason };
      return { type: "user-approval", reason: JSON.stringify(pause) };
    };

    gatedTools[name] = {
      ...tool,
      execute: async (input: unknown, options: ToolExecutionOptions<unknown>) => {
        const requested = operation(input);
        const before = snapshot([input, requested.context]);
        const permit = await gate
          .require(requested, { approvalId: resumedApprovalId(options.messages, options.toolCallId) })
          .catch((error: unknown) => {
            throw error instanceof ApprovalError ? new Error(messageForModel(error), { cause: error }) : error;
          });
        if (snapshot([input, requested.context]) !== before) {
          await permit.tryReport("failed", "not started: the arguments changed");
          throw new Error("Not executed: the arguments changed while the call waited for its approval.");
        }
        return permit.run(async () => {
          const output = await last(await execute(input as never, options));
          if (isMcpError(output)) await permit.tryReport("unknown", "the tool returned an error");
          return output;
        });
      },
    } as Tool;
  }
  return { tools: gatedTools as Tools, toolApproval };
}

/**
 * A complete description of a value, to find out whether another task changes it. Canonical JSON
 * would not do: with a custom context, the input can have dates and maps, or be very large.
 */
function snapshot(value: unknown): string {
  const unlimited = { depth: null, maxArrayLength: null, maxStringLength: null };
  return inspect(value, { ...unlimited, customInspect: false, getters: true, sorted: true });
}

/** Evaluates the app's own rule for a call, because the gate's rule hides it from the SDK. */
async function appStatus(tool: Tool, rule: AppRules[string], input: unknown, call: Parameters<Rule>[1]) {
  let status = typeof rule === "function" ? await rule(input, call) : rule;
  if (!rule) {
    const { needsApproval } = tool;
    const options = { ...call, context: call.toolContext };
    const applies = typeof needsApproval === "function" ? await needsApproval(input, options) : needsApproval;
    if (applies) status = "user-approval";
  }
  return (typeof status === "object" ? status : { type: status ?? "not-applicable" }) as Extract<
    ToolApprovalStatus,
    object
  >;
}

/**
 * Answers the gate's pauses in a stored run. `operations` are those that `gated` got. Throws
 * `PauseDropped` if nothing waits because a new message follows a call whose approval is pending or
 * unused, and another `ApprovalError` if it cannot read an approval.
 *
 * `others` are the calls that wait for the app. Append a tool message with your answers to
 * `messages`, and call this again. It never changes your answers.
 *
 * `resumed` are the messages to run the model with. The SDK needs all answers at once, so they are
 * absent while a call waits for the app or for approvers, and also if the run has ended. The gate's
 * answers approve nothing: the tool asks the authority again.
 */
export async function prepareResume(
  gate: Gate,
  operations: Operations,
  messages: readonly ModelMessage[],
): Promise<{ resumed?: ModelMessage[]; others: OtherPause[] }> {
  const end = messages.map(({ role }) => role !== "tool").lastIndexOf(true) + 1;
  const message = messages[end - 1];
  const parts = message?.role === "assistant" && typeof message.content !== "string" ? message.content : [];
  const replies = messages.slice(end).flatMap(({ role, content }) => (role === "tool" ? content : []));
  const calls = parts.filter((part) => part.type === "tool-call");
  const requests = parts.filter((part) => part.type === "tool-approval-request");
  const appAnswers = replies.filter((part) => part.type === "tool-approval-response");
  const finished = [...parts, ...replies].flatMap((part) => (part.type === "tool-result" ? part.toolCallId : []));
  const waiting = calls.filter(({ toolCallId }) => !finished.includes(toolCallId));

  const answers: ToolApprovalResponse[] = [];
  const others: OtherPause[] = [];
  let isPending = false;
  for (const call of waiting) {
    const request = requests.find(({ toolCallId }) => toolCallId === call.toolCallId);
    if (!request) {
      if (!call.providerExecuted) others.push({ call });
      continue;
    }

    const { approvalId } = request;
    // The reasons of other tools can quote the model. If calls share an id, an answer could be for
    // any of them.
    const isUnique = calls.filter(({ toolCallId }) => toolCallId === call.toolCallId).length === 1;
    const pause = isUnique && Object.hasOwn(operations, call.toolName) ? parsePause(request.reason) : undefined;
    const answer = appAnswers.find((part) => part.approvalId === approvalId);
    if (!answer) {
      if (pause?.needsAppApproval === false)
        answers.push({ type: "tool-approval-response", approvalId, approved: true });
      else others.push({ call, approvalId, reason: pause ? pause.appReason : request.reason });
    }
    if (pause?.approval && answer?.approved !== false) isPending ||= await waitsForApprovers(gate, pause);
  }

  const hasEnded = !waiting.some((call) => requests.some(({ toolCallId }) => toolCallId === call.toolCallId));
  // An old call must not keep the app from resuming a newer one.
  if (hasEnded && others.length === 0) await checkDroppedPauses(gate, operations, messages);
  if (hasEnded || isPending || others.length > 0) return { others };
  // The SDK reads answers only from the last message.
  return { resumed: [...messages.slice(0, end), { role: "tool", content: [...replies, ...answers] }], others };
}

/** Throws `PauseDropped` for a pause of the gate that the app has neither resumed nor given up. */
async function checkDroppedPauses(gate: Gate, operations: Operations, messages: readonly ModelMessage[]) {
  const parts = messages.flatMap(({ content }) => (typeof content === "string" ? [] : [...content]));
  for (const [index, request] of parts.entries()) {
    if (request.type !== "tool-approval-request") continue;
    // Some models reuse tool call ids, so only the nearest parts with this id belong to the request.
    const withId = (some: typeof parts) =>
      some.filter((part) => "toolCallId" in part && part.toolCallId === request.toolCallId);
    const call = withId(parts.slice(0, index)).at(-1);
    if (call?.type !== "tool-call" || !Object.hasOwn(operations, call.toolName)) continue;
    const pause = parsePause(request.reason);
    if (!pause?.approval || withId(parts.slice(index + 1))[0]?.type === "tool-result") continue;
    const { state } = await gate.getApproval({ namespace: pause.namespace, approvalId: pause.approval });
    if (state === ApprovalState.PENDING || state === ApprovalState.APPROVED) {
      throw new PauseDropped(
        `a new message arrived while ${call.toolName} waited for approval ${pause.approval}, so the AI SDK ` +
          "will not run it: resume without the later messages, and hold back new messages while a call waits",
        pause.approval,
        pause.namespace,
      );
    }
  }
}

async function waitsForApprovers(gate: Gate, { namespace, approval: approvalId }: Pause): Promise<boolean> {
  return (await gate.getApproval({ namespace, approvalId })).state === ApprovalState.PENDING;
}

function parsePause(reason = ""): Pause | undefined {
  try {
    const pause = JSON.parse(reason);
    return typeof pause.approval === "string" && typeof pause.namespace === "string" ? pause : undefined;
  } catch {
    return undefined;
  }
}

/** The approval that a tool call was paused for, if the app is now resuming it. */
function resumedApprovalId(messages: readonly ModelMessage[], toolCallId: string): string | undefined {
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
  return request?.type === "tool-approval-request" ? parsePause(request.reason)?.approval || undefined : undefined;
}

/** An MCP server returns any exception in this form, even a timeout after the tool's effect. */
function isMcpError(output: unknown): boolean {
  return typeof output === "object" && output !== null && "isError" in output && output.isError === true;
}

/** The final result of a tool that may stream partial results. */
async function last(result: unknown): Promise<unknown> {
  if (typeof result !== "object" || result === null || !(Symbol.asyncIterator in result)) return result;
  let value: unknown;
  for await (value of result as AsyncIterable<unknown>);
  return value;
}
