//! Generated pairs of Avro schemas: one at random, and the same after a few changes. Apache Avro's libraries are the other side.

use std::{collections::BTreeMap, fmt::Write, fs, path::Path, process::Command};

use apache_avro::reader::datum::GenericDatumReader;
use base64::prelude::{BASE64_STANDARD, Engine};
use geminga_schemas::{Format, Schema};
use proptest::{
    prelude::any,
    proptest,
    strategy::{Strategy, ValueTree},
    test_runner::TestRunner,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde_json::{Value, json};

use crate::{decoded, refusal};

/// The values in one payload, and so also its depth.
const VALUES_MAX: usize = 90;
const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

struct Pair {
    reader: Schema,
    writer: Schema,
    /// A value that the writer's schema generated, and its encoding.
    value: Value,
    bytes: Vec<u8>,
}

impl Pair {
    /// `None` if a union got two branches of one type, or the value grew too large.
    fn new(seed: u64) -> Option<Self> {
        let mut generator =
            Generator { rng: SmallRng::seed_from_u64(seed), names: 0, around: Vec::new() };
        let first = generator.record(0);
        let mut second = first.clone();
        generator.change(&mut second);
        let (reader, writer) =
            if generator.rng.random() { (first, second) } else { (second, first) };
        let parse = |schema: &Value| Schema::parse(Format::Avro, &schema.to_string(), &[]).ok();
        let (parsed_reader, parsed_writer) = (parse(&reader)?, parse(&writer)?);
        let mut encoder =
            Encoder { rng: generator.rng, records: BTreeMap::new(), bytes: Vec::new(), values: 0 };
        let value = encoder.value(&writer)?;
        Some(Self { reader: parsed_reader, writer: parsed_writer, value, bytes: encoder.bytes })
    }

    fn is_compatible(&self) -> bool {
        refusal(&self.reader, &self.writer, false).is_empty()
    }
}

struct Generator {
    rng: SmallRng,
    names: u32,
    /// The records that a recursive field may name.
    around: Vec<String>,
}

impl Generator {
    fn name(&mut self) -> String {
        self.names += 1;
        format!("n{}", self.names)
    }

    fn record(&mut self, depth: u32) -> Value {
        let name = self.name();
        self.around.push(name.clone());
        let fields: Vec<Value> =
            (0..self.rng.random_range(0..4)).map(|_| self.field(depth + 1)).collect();
        self.around.pop();
        json!({"type": "record", "name": name, "fields": fields})
    }

    fn field(&mut self, depth: u32) -> Value {
        match self.rng.random_range(0..5) {
            0 => json!({"name": self.name(), "type": "int", "default": 7}),
            1 => {
                json!({"name": self.name(), "type": ["null", self.branch(depth)], "default": null})
            }
            2 => json!({"name": self.name(), "type": [self.branch(depth), self.branch(depth)]}),
            _ => json!({"name": self.name(), "type": self.branch(depth)}),
        }
    }

    /// Any type but a union.
    fn branch(&mut self, depth: u32) -> Value {
        match self.rng.random_range(0..if depth < 3 { 14_usize } else { 10 }) {
            8 => json!({"type": "enum", "name": self.name(), "symbols": ["A", "B", "C"]}),
            9 => json!({"type": "fixed", "name": self.name(), "size": 2}),
            10 => json!({"type": "array", "items": self.branch(depth + 1)}),
            11 => json!({"type": "map", "values": self.branch(depth + 1)}),
            12 => self.record(depth),
            13 => {
                json!({"type": "array", "items": self.around.last().map_or("int", String::as_str)})
            }
            primitive => json!(PRIMITIVES[primitive]),
        }
    }

    fn change(&mut self, schema: &mut Value) {
        let roll: u32 = self.rng.random_range(0..16);
        let kind = schema["type"].as_str().unwrap_or_default().to_owned();
        match (kind.as_str(), roll) {
            ("record", _) => return self.change_record(schema, roll),
            ("array", 2..) => self.change(&mut schema["items"]),
            ("map", 2..) => self.change(&mut schema["values"]),
            ("enum", 2..5) => schema["symbols"] = json!(["B", "A"]),
            ("enum", 5..8) => (schema["symbols"], schema["default"]) = (json!(["C"]), json!("C")),
            ("enum" | "fixed", 8..11) => self.rename(schema),
            ("fixed", 2..4) => schema["size"] = json!(3),
            (_, 0) => *schema = self.branch(2),
            (_, 1) if !schema.is_array() => *schema = json!([schema.take(), self.branch(3)]),
            (_, 2..5) if schema.is_string() => {
                *schema = json!(PRIMITIVES[self.rng.random_range(2..8_usize)])
            }
            _ => {}
        }
        if let Some(branches) = schema.as_array_mut().filter(|_| roll > 1) {
            self.change(branches.last_mut().expect("a union has branches"));
        }
    }

    fn change_record(&mut self, record: &mut Value, roll: u32) {
        let is_recursive = record["fields"].to_string().contains(&record["name"].to_string());
        if roll == 0 && !is_recursive {
            self.rename(record);
        }
        let fields = record["fields"].as_array_mut().expect("a record has fields");
        for field in fields.iter_mut() {
            let before = field["type"].clone();
            match self.rng.random_range(0..12) {
                0 => self.rename(field),
                _ => self.change(&mut field["type"]),
            }
            if field["type"][0] != before[0] || (field["type"] != before && !before.is_array()) {
                field.as_object_mut().expect("an object").remove("default");
            }
        }
        match roll {
            1..5 => fields.push(self.field(2)),
            5..8 => fields.truncate(1),
            8..10 => fields.reverse(),
            _ => {}
        }
    }

    fn rename(&mut self, named: &mut Value) {
        let old = std::mem::replace(&mut named["name"], json!(self.name()));
        if self.rng.random() {
            named["aliases"] = json!([old]);
        }
    }
}

struct Encoder<'a> {
    rng: SmallRng,
    records: BTreeMap<&'a str, &'a Value>,
    bytes: Vec<u8>,
    values: usize,
}

impl<'a> Encoder<'a> {
    fn long(&mut self, number: i64) -> i64 {
        prost::encoding::encode_varint(((number << 1) ^ (number >> 63)) as u64, &mut self.bytes);
        number
    }

    /// Chooses and writes an index or a count.
    fn below(&mut self, limit: usize) -> usize {
        let number = self.rng.random_range(0..limit);
        self.long(number as i64) as usize
    }

    fn letters(&mut self, count: usize) -> String {
        self.bytes.extend(std::iter::repeat_n(b'a', count));
        "a".repeat(count)
    }

    fn string(&mut self) -> String {
        let count = self.below(4);
        self.letters(count)
    }

    fn value(&mut self, schema: &'a Value) -> Option<Value> {
        self.values = Some(self.values + 1).filter(|values| *values < VALUES_MAX)?;
        if let Some(branches) = schema.as_array() {
            let branch = self.below(branches.len());
            return self.value(&branches[branch]);
        }
        let number: i64 = self.rng.random();
        Some(match schema.as_str().or(schema["type"].as_str())? {
            "null" => Value::Null,
            "boolean" => {
                self.bytes.push(u8::from(number > 0));
                json!(number > 0)
            }
            "int" => json!(self.long(number >> 32)),
            "long" => json!(self.long(number)),
            "float" => {
                self.bytes.extend(1.5_f32.to_le_bytes());
                json!(1.5)
            }
            "double" => {
                self.bytes.extend((-0.25_f64).to_le_bytes());
                json!(-0.25)
            }
            "string" => json!(self.string()),
            "bytes" => json!(BASE64_STANDARD.encode(self.string())),
            "fixed" => {
                json!(BASE64_STANDARD.encode(self.letters(schema["size"].as_u64()? as usize)))
            }
            "enum" => schema["symbols"][self.below(schema["symbols"].as_array()?.len())].clone(),
            "array" | "map" => self.block(schema)?,
            "record" => {
                self.records.insert(schema["name"].as_str()?, schema);
                let mut record = json!({});
                for field in schema["fields"].as_array()? {
                    record[field["name"].as_str()?] = self.value(&field["type"])?;
                }
                record
            }
            name => {
                let definition = self.records[name];
                self.value(definition)?
            }
        })
    }

    fn block(&mut self, schema: &'a Value) -> Option<Value> {
        let count = self.below(3);
        let mut block = if schema["type"] == "map" { json!({}) } else { json!([]) };
        for length in 0..count {
            if let Some(items) = block.as_array_mut() {
                items.push(self.value(&schema["items"])?);
            } else {
                self.long(length as i64);
                let key = self.letters(length);
                block[key] = self.value(&schema["values"])?;
            }
        }
        if count > 0 {
            self.long(0);
        }
        Some(block)
    }
}

proptest! {
    #[test]
    fn what_a_writers_schema_generates_a_compatible_reader_decodes(seed in any::<u64>()) {
        let Some(pair) = Pair::new(seed) else { return Ok(()) };
        let json = decoded(&pair.writer, &pair.bytes);
        assert_eq!(serde_json::from_str::<Value>(&json).ok(), Some(pair.value.clone()), "{json}");
        // The Rust library's reader is not relied on for aliases. Java's reads those pairs in the test below.
        if pair.is_compatible() && !pair.reader.text().contains("aliases") {
            // The library's default is 32, and it counts a type's name as a level of its own.
            apache_avro::util::max_decode_recursion_depth(4 * VALUES_MAX);
            let [reader, writer] = [&pair.reader, &pair.writer]
                .map(|schema| apache_avro::Schema::parse_str(schema.text()).expect("a schema"));
            let decoder = GenericDatumReader::builder(&writer).reader_schema(&reader).build();
            let read = decoder.and_then(|decoder| decoder.read_value(&mut &pair.bytes[..]));
            assert!(read.is_ok(), "{read:?}: {:?} reads {:?}", pair.reader, pair.writer);
        }
    }
}

#[test]
#[ignore = "needs Maven and a JDK: cargo avro"]
fn verdicts_agree_with_the_java_library_and_its_reader_decodes() {
    let seed = any::<u64>().new_tree(&mut TestRunner::default()).expect("a number").current();
    let pairs: Vec<Pair> =
        (0..20_000).filter_map(|step| Pair::new(seed.wrapping_add(step))).collect();
    let mut lines = String::new();
    for Pair { reader, writer, bytes, .. } in &pairs {
        let bytes = BASE64_STANDARD.encode(bytes);
        writeln!(lines, "{}\t{}\t{bytes}", reader.text(), writer.text()).expect("a string");
    }
    let input = tempfile::NamedTempFile::new().expect("a file");
    fs::write(input.path(), lines).expect("it is writable");
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let library = run(Command::new(here.join("../../scripts/kafka/install")).arg("avro"));
    let judge = here.join("tests/schema_rules/AvroJudge.java");
    let classes = format!("{}/lib/*", library.trim());
    let verdicts = run(Command::new("java").arg("-cp").arg(classes).arg(judge).arg(input.path()));

    assert_eq!(verdicts.lines().count(), pairs.len());
    for (pair, verdict) in pairs.iter().zip(verdicts.lines()) {
        let ours = if pair.is_compatible() { "compatible" } else { "incompatible" };
        assert_eq!(ours, verdict, "{:?} reads {:?}", pair.reader, pair.writer);
    }
    let changed =
        pairs.iter().filter(|pair| pair.reader.fingerprint() != pair.writer.fingerprint());
    let (compatible, refused): (Vec<&Pair>, Vec<&Pair>) =
        changed.partition(|pair| pair.is_compatible());
    println!(
        "of the changed pairs, {} are compatible and {} are not",
        compatible.len(),
        refused.len()
    );
    assert!(compatible.len().min(refused.len()) > 1000, "both verdicts are exercised");
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}
