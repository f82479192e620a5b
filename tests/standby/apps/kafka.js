const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka } = require("kafkajs");

const [topic, address] = process.argv.slice(2);
const kafka = new Kafka({ brokers: [address] });

async function consume() {
  const consumer = kafka.consumer({ groupId: topic });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => console.log(`got ${message.value}`) });
}

async function produce() {
  const producer = kafka.producer();
  await producer.connect();
  for (;;) {
    const value = `${Date.now()}`;
    await producer.send({ topic, messages: [{ value }] }).then(() => console.log(`sent ${value}`), console.error);
    await sleep(500);
  }
}

consume();
produce();
