// Enough of Kafka's protocol, in its first versions, to be a member of a group.
import { expect } from '@playwright/test';
import { int, sized, Wire } from './wire';

const [OFFSET_COMMIT, FIND_COORDINATOR, JOIN_GROUP, SYNC_GROUP] = [8, 10, 11, 14];

const text = (value: string): Buffer => Buffer.concat([int(value.length, 2), Buffer.from(value)]);
const one = (...item: Buffer[]): Buffer => Buffer.concat([int(1), ...item]);

export class KafkaClient {
  readonly wire: Wire;

  constructor(
    port: number,
    private readonly clientId: string,
  ) {
    this.wire = new Wire(port);
  }

  /** Connects to the broker that coordinates a group. */
  static async atCoordinator(port: number, clientId: string, group: string): Promise<KafkaClient> {
    const first = new KafkaClient(port, clientId);
    let found!: Buffer;
    await expect.poll(async () => (found = await first.ask(FIND_COORDINATOR, 0, text(group))).readInt16BE()).toBe(0);
    first.wire.socket.end();
    return new KafkaClient(found.subarray(-4).readInt32BE(), clientId);
  }

  /** Gives the answer behind its correlation id. */
  private async ask(key: number, version: number, ...body: Buffer[]): Promise<Buffer> {
    this.wire.socket.write(sized(int(key, 2), int(version, 2), int(0), text(this.clientId), ...body));
    return (await this.wire.read((await this.wire.read(4)).readInt32BE())).subarray(4);
  }

  /** Commits offset 0 of partition 0 without being a member, which creates the group's subscription. */
  async commit(group: string, topic: string): Promise<void> {
    const partition = one(int(0), int(0), int(0), text(''));
    const ask = () => this.ask(OFFSET_COMMIT, 2, text(group), int(-1), text(''), int(-1), int(-1), one(text(topic), partition));
    await expect.poll(async () => (await ask()).subarray(-2).readInt16BE()).toBe(0);
  }

  /** Becomes the only member, with partition 0. */
  async join(group: string, topic: string): Promise<void> {
    const protocol = one(text('range'), sized(int(0, 2), one(text(topic)), int(-1)));
    const joined = await this.ask(JOIN_GROUP, 0, text(group), int(600_000), text(''), text('consumer'), protocol);
    expect(joined.readInt16BE()).toBe(0);
    const leaderAt = 6 + text('range').length;
    const id = joined.subarray(leaderAt, leaderAt + 2 + joined.readInt16BE(leaderAt));
    const assignment = sized(int(0, 2), one(text(topic), one(int(0))), int(-1));
    const synced = await this.ask(SYNC_GROUP, 0, text(group), joined.subarray(2, 6), id, one(id, assignment));
    expect(synced.readInt16BE()).toBe(0);
  }
}
