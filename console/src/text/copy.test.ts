import { execFileSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { command, quoted } from './command';
import { grantObject, topicObject } from './objects';

test('a shell gives each quoted word back as it was', () => {
  const words = ['', 'plain', "it's", 'a b', '$HOME', '`id`', '~', '~x/y', 'a/b*', 'a;b', 'a\nb', '\\', '#x', '{a,b}', '=x', 'ü'];
  expect(
    execFileSync('bash', ['-c', `printf '%s\\0' ${words.map(quoted).join(' ')}`], { encoding: 'utf8' })
      .split('\0')
      .slice(0, -1),
  ).toEqual(words);
});

test('names and values that begin with a dash are not taken for flags', () => {
  expect(command('sub seek', ['a/b/c', 's'], { to: 0, segment: '', all: false }, 'http://h')).toBe(
    'geminga sub seek a/b/c s --to 0 --server http://h',
  );
  expect(command('sub update', ['a/b/c', '-s'], { 'dead-letter-topic': '-a/b/c' }, 'http://h')).toBe(
    'geminga sub update --dead-letter-topic=-a/b/c --server http://h -- a/b/c -s',
  );
});

test.each(['no', 'NULL', '~', '007', '1e3', '-', '.inf', '2026-01-31'])('a topic called %s keeps its name in YAML', (name) => {
  expect(parse(topicObject(`a/b/${name}`, 1), { version: '1.1' }).spec.name).toBe(name);
});

test('a topic of Pulsar clients keeps its partitioner and its policies in YAML', () => {
  const own = { deduplication: 0, diskless: 1, schema_validation: 'SCHEMA_VALIDATION_UNSPECIFIED' };
  expect(parse(topicObject('a/b/c', 2, own, 'pulsar'), { version: '1.1' }).spec).toMatchObject({
    partitioner: 'Pulsar',
    policies: { deduplication: false, diskless: true, schemaValidation: 'Disabled' },
  });
});

test('things that differ get different objects', () => {
  const names = ['a/b/orders', 'a/c/orders', 'a/b/Orders', 'public/default/orders'].map(
    (topic) => parse(topicObject(topic, 1)).metadata.name,
  );
  expect(new Set(names).size).toBe(4);
  expect(names[3]).toBe('orders');
  const grant = { principal: 'oidc:corp:a@b', role: 'view', scope: 'a/b/*' };
  expect(parse(grantObject(grant)).spec).toMatchObject(grant);
});
