// Prints the failures of a machine whose `apply` stores its text before its index. It runs on the built package.

const fs = require("node:fs");
const { stateMachineContract } = require("raft-node/testing");

function open(dir) {
  fs.mkdirSync(dir, { recursive: true });
  const file = `${dir}/state`;
  let [index, text] = fs.existsSync(file) ? JSON.parse(fs.readFileSync(file, "utf8")) : [0, ""];
  function store(...next) {
    [index, text] = next;
    fs.writeFileSync(`${file}.new`, JSON.stringify(next));
    fs.renameSync(`${file}.new`, file);
  }
  return {
    get appliedIndex() {
      return BigInt(index);
    },
    get durableIndex() {
      return BigInt(index);
    },
    apply(commands, applied) {
      store(index, text + Buffer.concat(commands.map(({ data }) => data)));
      store(Number(applied), text);
      return commands.map(() => new Uint8Array());
    },
    async snapshot() {
      const body = Buffer.from(text);
      return { appliedIndex: BigInt(index), write: (sink) => sink(body), release() {} };
    },
    async restore(applied, body) {
      let restored = "";
      for await (const chunk of body) restored += Buffer.from(chunk);
      store(Number(applied), restored);
    },
    async close() {},
  };
}

const commands = [..."abcd"].map((letter) => new TextEncoder().encode(letter));
for (const { run } of stateMachineContract(open, commands))
  run().catch((error) => console.log(error.message));
