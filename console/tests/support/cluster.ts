import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { expect } from '@playwright/test';
import { freePort, ROOT, type Sandbox } from './processes';
import { Server } from './server';

const address = async () => `127.0.0.1:${await freePort()}`;

/** An etcd, two brokers and three bookies; `bookie` starts one more. */
export async function cluster(sandbox: Sandbox, brokerFlags: string[] | ((index: 0 | 1) => string[]) = []) {
  const [clients, peers] = [`http://${await address()}`, `http://${await address()}`];
  sandbox.spawn(
    [
      '--data-dir=etcd',
      '--log-level=error',
      `--listen-client-urls=${clients}`,
      `--advertise-client-urls=${clients}`,
      `--listen-peer-urls=${peers}`,
      `--initial-advertise-peer-urls=${peers}`,
      `--initial-cluster=default=${peers}`,
    ],
    execFileSync(join(ROOT, 'scripts/etcd'), { encoding: 'utf8' }).trim(),
  );
  const etcd = `--metadata-endpoints=${clients}`;
  const bookie = async (id: string) =>
    sandbox.spawn([
      'bookie',
      etcd,
      `--bookie-id=${id}`,
      `--bookie-data-dir=${id}`,
      `--bookie-listen=${await address()}`,
      `--bookie-health-listen=${await address()}`,
      '--bookie-lost-after-ms=3s',
      '--bookie-scan-ms=1s',
    ]);
  async function broker(index: 0 | 1) {
    const [port, health] = [await freePort(), await freePort()];
    return new Server(sandbox, port, health, [
      'broker',
      etcd,
      `--broker-id=broker-${index + 1}`,
      `--broker-listen=127.0.0.1:${port}`,
      `--broker-health-listen=127.0.0.1:${health}`,
      ...(Array.isArray(brokerFlags) ? brokerFlags : brokerFlags(index)),
    ]).start();
  }
  const bookies = await Promise.all([bookie('bookie-1'), bookie('bookie-2'), bookie('bookie-3')]);
  const brokers = await Promise.all([broker(0), broker(1)]);
  await expect.poll(() => brokers[0].get('/cluster')).toMatchObject({ brokers: 2, bookies_writable: 3 });
  return { brokers, bookies, bookie };
}
