//! The messages that applications make for their own tests.

use std::time::Duration;

use geminga_client::{
    Message, Received, Record, Settling,
    testing::{self, Outcome},
};

#[tokio::test]
async fn a_made_message_has_its_content_and_records_its_replies() {
    let message = testing::received(Message::new("v").with_key("k").with_header("a", "1"));
    assert_eq!((&message.value[..], message.key.as_deref()), (&b"v"[..], Some(&b"k"[..])));
    assert_eq!((&*message.headers["a"], message.attempt), ("1", 1));
    let handled = message.clone();
    assert_eq!(handled.reply(Message::new("yes")).await, Ok(true));
    assert_eq!(testing::replies(&message), [Record::new("yes")]);
    assert_eq!(testing::outcome(&message), None);
}

#[tokio::test]
async fn the_outcome_of_a_made_message_is_its_first_settle() {
    const DELAY: Duration = Duration::from_secs(3);
    type Settle = fn(&Received) -> Settling;
    let cases: [(Settle, Outcome); 5] = [
        (Received::accept, Outcome::Accepted),
        (Received::release, Outcome::Released { delay: None, reason: None }),
        (
            |message| message.release_with("busy", Some(DELAY)),
            Outcome::Released { delay: Some(DELAY), reason: Some("busy".into()) },
        ),
        (|message| message.give_back(DELAY), Outcome::GivenBack { delay: DELAY }),
        (|message| message.reject("bad"), Outcome::Rejected { reason: "bad".into() }),
    ];
    for (settle, expected) in cases {
        let message = testing::received(Record::null());
        message.extend(DELAY).await.expect("extended");
        settle(&message).await.expect("settled");
        message.accept().await.expect("settled");
        assert_eq!(testing::outcome(&message), Some(expected));
    }
}
