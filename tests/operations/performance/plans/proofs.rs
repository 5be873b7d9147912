//! The statements behind checkpoints and receipts.

use approval_api::names::Namespace;
use approval_evidence::{checkpoint::Checkpoint, note::PrivateKey};
use approval_store::{Store, evidence::growth::Growth};

/// A log is signed twice, and a receipt is asked for.
pub async fn proofs(store: &Store, approval: uuid::Uuid) {
    let default = Namespace::default_namespace();
    let (key, _) = PrivateKey::new("test", &[7; 32]).unwrap();
    let tree = async || store.trees(Some(&default)).await.unwrap().remove(0);
    let mut signed = 0;
    while signed < 2 {
        let tree = tree().await;
        let results = store.grow_trees(&[(&tree, None)]).await.unwrap();
        let grown = match results[..] {
            [Growth::Grown(grown)] => grown,
            // The server's retention is deleting this log's old events.
            [Growth::Skipped] => continue,
            _ => panic!("{results:?}"),
        };
        signed += 1;
        let origin = "test".to_owned();
        let size = grown.size.cast_unsigned();
        let head = key.sign(&Checkpoint { origin, size, root: grown.root }.to_string());
        store.publish_checkpoints(&[(&tree, grown, head)]).await.unwrap();
    }
    store.history_bytes(&Namespace::default_namespace(), approval).await.unwrap();
    assert!(
        store.receipt(&tree().await, approval, None).await.unwrap().is_none(),
        "it has no leaves"
    );
}
