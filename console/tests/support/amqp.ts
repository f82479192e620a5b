// Enough of AMQP 0-9-1 to take messages from a queue, on one channel.
import { expect } from '@playwright/test';
import { int, sized, Wire } from './wire';

const short = (text: string): Buffer => Buffer.concat([Buffer.of(text.length), Buffer.from(text)]);
const [METHOD, END] = [1, 0xce];

export class AmqpClient {
  private constructor(readonly wire: Wire) {}

  /** `name` is the connection's name, and its library's. */
  static async connect(port: number, name: string): Promise<AmqpClient> {
    const client = new AmqpClient(new Wire(port));
    client.wire.socket.write('AMQP\x00\x00\x09\x01');
    await client.receive(10, 10);
    const properties = ['product', 'connection_name'].flatMap((key) => [short(key), Buffer.from('S'), sized(Buffer.from(name))]);
    client.send(10, 11, sized(...properties), short('PLAIN'), sized(Buffer.from('\0guest\0guest')), short('en_US'));
    const limits = await client.receive(10, 30);
    client.send(10, 31, limits.subarray(0, 6), int(0, 2));
    client.send(10, 40, short('/'), int(0, 2));
    await client.receive(10, 41);
    client.send(20, 10, short(''));
    await client.receive(20, 11);
    return client;
  }

  /** Starts a consumer with a prefetch of 1, and gives the tag of its first delivery. */
  async hold(queue: string, consumer: string): Promise<Buffer> {
    this.send(60, 10, int(0), int(1, 2), Buffer.of(0));
    await this.receive(60, 11);
    this.send(60, 20, int(0, 2), short(queue), short(consumer), Buffer.of(0), sized());
    await this.receive(60, 21);
    return (await this.receive(60, 60)).subarray(1 + consumer.length, 9 + consumer.length);
  }

  reject(tag: Buffer): void {
    this.send(60, 90, tag, Buffer.of(0));
  }

  private send(group: number, method: number, ...body: Buffer[]): void {
    const channel = int(group === 10 ? 0 : 1, 2);
    this.wire.socket.write(
      Buffer.concat([Buffer.of(METHOD), channel, sized(int(group, 2), int(method, 2), ...body), Buffer.of(END)]),
    );
  }

  /** The arguments of the next method, which must be this one. */
  private async receive(group: number, method: number): Promise<Buffer> {
    const head = await this.wire.read(7);
    const frame = await this.wire.read(head.readInt32BE(3) + 1);
    if (head[0] !== METHOD) return this.receive(group, method);
    expect([frame.readInt16BE(0), frame.readInt16BE(2)], frame.toString()).toEqual([group, method]);
    return frame.subarray(4, -1);
  }
}
