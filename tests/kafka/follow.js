// Prints the offsets and values of a topic with kafkajs, until it is killed. Arguments: the bootstrap address and the topic.

const { Kafka, logLevel } = require("kafkajs");

async function main() {
  const [address, topic] = process.argv.slice(2);
  const consumer = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING }).consumer({ groupId: "kafkajs" });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => console.log(`${message.offset} ${message.value}`) });
}

main();
