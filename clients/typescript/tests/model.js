// A scripted model. In one message, it calls `deleteWorkspace` for each word of the user. For the
// word "wire", it calls `wire` instead. Then it repeats the results.

/**
 * Builds the model for one specification version. Versions differ in how they report usage and the
 * finish reason.
 */
const scripted = (specificationVersion, usage, reason) => ({
  specificationVersion,
  provider: "scripted",
  modelId: "scripted",
  supportedUrls: {},
  async doGenerate({ prompt }) {
    const parts = (of) => prompt.flatMap(({ role, content }) => (role === of ? content : []));
    const said = (content, why) => ({ content, finishReason: reason(why), usage, warnings: [] });
    const results = parts("tool").map(({ output }) => output.value);
    if (results.length) return said([{ type: "text", text: JSON.stringify(results) }], "stop");
    const call = (workspace) => ({
      type: "tool-call",
      toolCallId: workspace,
      toolName: workspace === "wire" ? "wire" : "deleteWorkspace",
      input: JSON.stringify({ workspace }),
    });
    return said(parts("user")[0].text.split(" ").map(call), "tool-calls");
  },
});

export const model = scripted("v4", { inputTokens: { total: 1 }, outputTokens: { total: 1 } }, (unified) => ({
  unified,
}));
export const modelForMastra = scripted("v2", { inputTokens: 1, outputTokens: 1, totalTokens: 2 }, (reason) => reason);
