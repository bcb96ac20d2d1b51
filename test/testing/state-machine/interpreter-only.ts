// Keeps V8 from compiling the code that is loaded after this file. The crash cases of the contract step through calls with the
// debugger, which searches all compiled code at each call that it enters.

import { setFlagsFromString } from "node:v8";

for (const compiler of ["sparkplug", "maglev", "turbofan"]) setFlagsFromString(`--no-${compiler}`);
