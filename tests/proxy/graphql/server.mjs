// Apollo Server with a few volumes. The query `deletions` lists every run of `volumeDelete`.
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

const [modules, port] = process.argv.slice(2);
const require = createRequire(pathToFileURL(`${modules}/`));
const { ApolloServer } = require("@apollo/server");
const { startStandaloneServer } = require("@apollo/server/standalone");

const typeDefs = `
  type Query { deletions: [ID!]! }
  type Mutation {
    volumeDelete(volumeId: ID!, force: Boolean = false): Boolean!
    userCreate(name: String!, password: String!): String!
    projectDelete(id: ID!): Boolean!
  }`;
const deletions = [];
const resolvers = {
  Query: { deletions: () => deletions },
  Mutation: {
    volumeDelete(_, { volumeId }) {
      deletions.push(volumeId);
      if (volumeId === "vol_broken") throw new Error("the audit log is full");
      return true;
    },
    userCreate: (_, { name }) => name,
    projectDelete: () => true,
  },
};
const listen = { host: "127.0.0.1", port: Number(port) };
await startStandaloneServer(new ApolloServer({ typeDefs, resolvers }), { listen });
