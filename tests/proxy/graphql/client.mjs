// Apollo Client, driven by lines of JSON on stdin. It prints a line with `data` or `error` for each.
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const [modules, uri] = process.argv.slice(2);
const require = createRequire(pathToFileURL(`${modules}/`));
const { ApolloClient, HttpLink, InMemoryCache, gql } = require("@apollo/client");

const client = new ApolloClient({ link: new HttpLink({ uri }), cache: new InMemoryCache() });
for await (const line of createInterface({ input: process.stdin })) {
  const { document, variables, method } = JSON.parse(line);
  const options = { variables, fetchPolicy: "no-cache", context: { fetchOptions: { method } } };
  const result = document.startsWith("mutation")
    ? client.mutate({ mutation: gql(document), ...options })
    : client.query({ query: gql(document), ...options });
  console.log(JSON.stringify(await result.catch((error) => ({ error: error.message }))));
}
