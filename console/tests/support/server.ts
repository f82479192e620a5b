import type { ChildProcess } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { expect } from '@playwright/test';
import { freePort, kill, type Sandbox } from './processes';

const agent = new Agent({ keepAlive: true, timeout: 5000 });

/** A broker as the tests reach it: by REST, and as its admin. */
export class Server {
  process!: ChildProcess;
  token?: string;

  constructor(
    readonly sandbox: Sandbox,
    readonly port: number,
    private readonly healthPort: number,
    private readonly args: string[],
  ) {}

  get url() {
    return `http://127.0.0.1:${this.port}`;
  }

  page(path: string) {
    return `${this.url}/console${path}`;
  }

  async start() {
    this.process = this.sandbox.spawn(this.args);
    const ready = () =>
      fetch(`http://127.0.0.1:${this.healthPort}/readyz`).then(
        (answer) => answer.ok,
        () => false,
      );
    await expect.poll(async () => this.process.exitCode !== null || ready(), { intervals: [20], timeout: 60_000 }).toBe(true);
    expect(this.process.exitCode, this.sandbox.log).toBeNull();
    return this;
  }

  kill() {
    return kill(this.process);
  }

  /** Repeats a call for a minute where that is safe: a busy or stalled server refuses calls and drops connections. */
  async call(method: string, path: string, body?: unknown): Promise<any> {
    for (const deadline = Date.now() + 60_000; ; await setTimeout(100)) {
      try {
        return await this.callOnce(method, path, body);
      } catch (error) {
        const { status = 503, message } = error as Error & { status?: number };
        const isIdempotent = method === 'GET' || path === '/topics';
        const isSafe = message.includes('"retry":"safe"') || (isIdempotent && status >= 500);
        if (!isSafe || Date.now() > deadline) throw error;
      }
    }
  }

  /** By node:http, since fetch takes several times the CPU, which counts at 100,000 calls. */
  private callOnce(method: string, path: string, body?: unknown): Promise<any> {
    const headers = { 'content-type': 'application/json', ...(this.token && { authorization: `Bearer ${this.token}` }) };
    return new Promise((resolve, reject) => {
      const sent = request(`${this.url}/v1${path}`, { method, headers, agent }, async (answer) => {
        const said = await text(answer);
        if (answer.statusCode! < 300) resolve(JSON.parse(said));
        else reject(Object.assign(new Error(`${method} ${path}: ${said}`), { status: answer.statusCode }));
      });
      sent.on('error', reject).end(body === undefined ? undefined : JSON.stringify(body));
    });
  }

  get = (path: string) => this.call('GET', path);
  post = (path: string, body: unknown = {}) => this.call('POST', path, body);

  /** With its tenant and namespace. */
  async topic(name: string, segments = 1) {
    const [tenant, namespace] = name.split('/');
    if (tenant !== 'public') {
      await this.post('/tenants', { name: tenant });
      await this.post('/namespaces', { name: `${tenant}/${namespace}` });
    }
    await this.post('/topics', { name, segments });
    return name;
  }

  subscribe(topic: string, name: string, settings: object = {}) {
    return this.post(`/topics/${topic}/subscriptions`, {
      name,
      start: 'SUBSCRIPTION_START_EARLIEST',
      settings: { type: 'SUBSCRIPTION_TYPE_SHARED', ...settings },
    });
  }

  publish(topic: string, messages: object[]) {
    return this.post(`/topics/${topic}/messages`, { messages });
  }

  async peek(topic: string, offset: number) {
    return (await this.get(`/topics/${topic}/messages?segment=0&offset=${offset}`)).messages[0];
  }

  /** Takes so many messages, and accepts them, or with a reason rejects them. */
  async settle(topic: string, name: string, count: number, reason?: string) {
    const path = `/topics/${topic}/subscriptions/${name}`;
    while (count > 0) {
      const { segment, messages } = await this.post(`${path}/pull?messages_max=${count}&wait_ms=5000`);
      expect(messages).not.toEqual([]);
      await Promise.all(
        messages.map(({ offset, handle }: { offset: number; handle: string }) => {
          const which = { ranges: [{ first: offset, last: offset }], handle };
          return this.post(`${path}/settle`, { segment, settle: reason ? { reject: { ...which, reason } } : { accept: which } });
        }),
      );
      count -= messages.length;
    }
  }

  async backlog(topic: string, name: string): Promise<number> {
    const { cursors } = await this.get(`/topics/${topic}/subscriptions/${name}`);
    return cursors.reduce((sum: number, cursor: { backlog_messages: number }) => sum + cursor.backlog_messages, 0);
  }

  /** Gives the token of a new user with these grants, each `ROLE SCOPE`. */
  async user(name: string, ...grants: string[]): Promise<string> {
    const principal = `user:${name}`;
    for (const [role, scope] of grants.map((grant) => grant.split(' '))) await this.post('/grants', { principal, role, scope });
    return (await this.post('/tokens', { principal })).token;
  }
}

export async function standalone(sandbox: Sandbox, flags: string[] = [], port?: number): Promise<Server> {
  port ??= await freePort();
  const [health, data] = [await freePort(), join(sandbox.dir, `data-${port}`)];
  const args = [
    'standalone',
    ...(flags.includes('--kafka-listen') ? [] : ['--kafka-listen=off']),
    '--pulsar-listen=off',
    '--amqp-listen=off',
    ...(flags.includes('--rocketmq-listen') ? [] : ['--rocketmq-listen=off']),
    '--data-dir',
    data,
    '--listen',
    `127.0.0.1:${port}`,
    '--health-listen',
    `127.0.0.1:${health}`,
    ...flags,
  ];
  const server = await new Server(sandbox, port, health, args).start();
  if (flags.includes('on')) server.token = readFileSync(join(data, 'admin-token'), 'utf8').trim();
  return server;
}
