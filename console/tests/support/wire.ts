// The parts that the tests' binary clients share.
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';

export function int(value: number, bytes: 2 | 4 = 4): Buffer {
  const buffer = Buffer.alloc(bytes);
  buffer.writeIntBE(value, 0, bytes);
  return buffer;
}
export const sized = (...parts: Buffer[]): Buffer => Buffer.concat([int(Buffer.concat(parts).length), ...parts]);

export class Wire {
  readonly socket: Socket;
  private unread = Buffer.alloc(0);

  constructor(port: number) {
    this.socket = connect(port, '127.0.0.1');
    this.socket.on('data', (data: Buffer) => (this.unread = Buffer.concat([this.unread, data])));
    // The server is killed at the end of the test.
    this.socket.on('error', () => {});
  }

  async read(bytes: number): Promise<Buffer> {
    while (this.unread.length < bytes) await once(this.socket, 'data');
    const all = this.unread;
    this.unread = all.subarray(bytes);
    return all.subarray(0, bytes);
  }
}
