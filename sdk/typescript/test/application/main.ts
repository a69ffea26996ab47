// An application that is compiled to CommonJS.

import { Client } from "raftlog";
import { startDevServer } from "raftlog/testing";

console.log(typeof new Client("127.0.0.1:1").append, typeof startDevServer);
