// Runs one node in this process until a signal or the supervisor stops it.

import pino from "pino";
import type { AnyPlacementConfig } from "../store/config.js";
import { startPlacementCenter } from "../store/server.js";
import type { LogLevel } from "./config/settings.js";
import { CommandError, ExitStatus } from "./exit-status.js";
import { logToStandardOutput } from "./log/log-output.js";
import { prettyLine } from "./log/pretty-log.js";
import { logLevelControl, watchLogLevel } from "./log-level.js";
import { printableText } from "./printable.js";
import { describeFatalFailure, describeStartFailure } from "./processes/start-failure.js";
import { listenForStop, TERMINAL_SIGNALS, whenAborted } from "./processes/stop-signals.js";
import { isSupervised, onSupervisorStop, reportToSupervisor } from "./processes/supervision.js";

const FORCED_EXIT_MS = 5_000;

/** @throws CommandError if the node cannot start, or fails fatally */
export async function runNode(
  config: AnyPlacementConfig,
  logLevel: LogLevel,
  asJson: boolean,
): Promise<void> {
  const base = { node: String(config.id ?? config.advertise), pid: process.pid };
  // JSON leaves the control characters from U+007F up unescaped.
  const options = { level: logLevel, base, hooks: { streamWrite: printableText } };
  const logger: pino.Logger = pino(
    options,
    asJson || !process.stdout.isTTY
      ? logToStandardOutput((dropped) =>
          logger.warn({ dropped }, "log lines were dropped: standard output is read too slowly"),
        )
      : prettyLines(),
  );
  const stop = new AbortController();
  onSupervisorStop(() => stop.abort());
  // Terminal signals reach the supervisor too, and the supervisor stops its nodes itself. Without a terminal, SIGHUP is the
  // conventional request to reload files.
  const isInTerminal = process.stdout.isTTY || process.stderr.isTTY;
  const signals = listenForStop(isSupervised() ? TERMINAL_SIGNALS : isInTerminal ? [] : ["SIGHUP"]);
  signals.first.addEventListener("abort", () => stop.abort(), { once: true });
  signals.second.addEventListener("abort", () => process.exit(ExitStatus.failed), { once: true });
  let unwatch = (): void => {};
  let reload = (): void => {};
  try {
    const center = await startPlacementCenter({
      ...config,
      logger,
      logLevel: logLevelControl(config.dataDir),
    }).catch((error: unknown) => {
      throw describeStartFailure(error);
    });
    unwatch = await watchLogLevel(config.dataDir, logLevel, (level) => {
      logger.level = level;
      logger[level]({ level }, "log level changed");
    });
    reload = () => {
      logger.info({}, "reloading certificates and tokens");
      void center.reloadTls();
      void center.reloadAccess();
    };
    if (!isInTerminal) process.on("SIGHUP", reload);
    reportToSupervisor({ kind: "listening" });
    const { address, httpAddress, etcdAddress, probesAddress } = center;
    logger.info(
      { address, httpAddress, ...(etcdAddress && { etcdAddress }), ...(probesAddress && { probesAddress }) },
      "listening",
    );
    const failure = await Promise.race([center.fatal, whenAborted(stop.signal)]);
    if (failure !== undefined) {
      logger.error({ err: failure }, "the node has failed permanently");
      // There is nothing left to save. Do not wait, so that the failed component cannot delay the exit.
      void center.stop().catch(() => {});
      throw describeFatalFailure(failure);
    }
    logger.info({}, "stopping");
    await center.stop();
    logger.info({}, "stopped");
  } catch (error) {
    if (error instanceof CommandError) {
      reportToSupervisor({ kind: "failed", message: error.message, exitStatus: error.exitStatus });
    }
    throw error;
  } finally {
    unwatch();
    process.off("SIGHUP", reload);
    signals.release();
    if (process.connected) process.disconnect?.();
    // A thread that is stuck in disk I/O would keep the process alive forever. The timer itself does not.
    setTimeout(() => process.exit(), FORCED_EXIT_MS).unref();
  }
}

function prettyLines(): pino.DestinationStream {
  return { write: (line) => void process.stdout.write(prettyLine(line)) };
}
