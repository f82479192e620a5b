import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';

export const ROOT = resolve(import.meta.dirname, '../../..');
export const EXECUTABLE = resolve(process.env.GEMINGA_EXECUTABLE ?? join(ROOT, 'target/debug/geminga'));

const given = new Set<number>();

/** Below the range from which the kernel takes ports for connections, so that it stays free across a restart. */
export async function freePort(): Promise<number> {
  for (;;) {
    const server = createServer().listen(12_000 + Math.floor(Math.random() * 8_000), '127.0.0.1');
    if (!(await once(server, 'listening').catch(() => false))) continue;
    const { port } = server.address() as AddressInfo;
    await once(server.close(), 'close');
    if (!given.has(port)) return (given.add(port), port);
  }
}

export async function kill(child: ChildProcess, signal: NodeJS.Signals = 'SIGKILL') {
  if (child.exitCode !== null || child.signalCode !== null) return;
  child.kill(signal);
  await once(child, 'exit');
}

/** A directory, and the processes that go with it. */
export class Sandbox {
  readonly dir = mkdtempSync(join(tmpdir(), 'geminga-console-'));
  /** The end of what all of them wrote. */
  log = '';
  private readonly children: ChildProcess[] = [];
  // Without the settings and contexts of whoever runs the tests.
  private readonly env = { PATH: `${this.dir}:${process.env.PATH}`, XDG_CONFIG_HOME: this.dir };

  constructor() {
    symlinkSync(EXECUTABLE, join(this.dir, 'geminga'));
  }

  spawn(args: string[], program = EXECUTABLE): ChildProcess {
    const child = spawn(program, args, { cwd: this.dir, env: this.env, stdio: ['ignore', 'ignore', 'pipe'] });
    child.stderr.on('data', (text) => (this.log = (this.log + text).slice(-20_000)));
    this.children.push(child);
    return child;
  }

  /** Runs a line as somebody who pasted it would; rejects unless it ends with 0. */
  async shell(line: string): Promise<string> {
    return (await promisify(execFile)('sh', ['-ec', line], { cwd: this.dir, env: this.env })).stdout;
  }

  async clear() {
    await Promise.all(this.children.map((child) => kill(child)));
    rmSync(this.dir, { recursive: true, force: true });
  }
}
