//! A write that is committed from a draft stores the same bytes as one that is applied directly.

use std::sync::mpsc;

use kalam_model::constraint::{Constraint, ConstraintRule, ConstraintState, ForeignKey, OnDelete};
use kalam_model::topic::Author;
use kalam_model::{ColumnId, Command, SeqRange, TableKind, WriteCommand};
use kalam_state::Drafter;
use kalam_store::Sync;
use kalam_store::cold_tier::directories;

use crate::support::{
    Fixture, alice, at, delete, dump, insert, table_def, table_write, user, write, written,
};

/// Returns a parent row with a child, a delete that leaves the cascade to `apply`, and the start of the child's flush.
fn parent_and_child() -> (Fixture, WriteCommand, Command) {
    let (mut fixture, parent) = Fixture::with_table(TableKind::User);
    let mut child = table_def("child", TableKind::User);
    child.constraints.push(Constraint {
        name: "child_id_fkey".to_owned(),
        rule: ConstraintRule::ForeignKey(ForeignKey {
            columns: vec![ColumnId(1)],
            parent: parent.def.number,
            on_delete: OnDelete::Cascade,
            on_update: None,
            deferral: None,
            unique_columns: Vec::new(),
        }),
        state: ConstraintState::Valid,
    });
    let child = fixture.create_table(child);
    let rows = [&parent, &child]
        .map(|table| table_write(table.def.number, &alice(), vec![insert(1, "a")]));
    let seqs = written(&fixture.write(write(at(1), rows.into())));
    let mut removal = table_write(parent.def.number, &alice(), vec![delete(seqs.first_seq)]);
    removal.authors = Author::only(Some(user("alice")));
    let flush = Command::BeginSegment {
        folder: directories::choose(&fixture.store.snapshot(), &child.def, &alice()).unwrap(),
        seqs: SeqRange::new(seqs.last_seq, seqs.last_seq),
    };
    (fixture, write(at(1_000), vec![removal]), flush)
}

#[test]
fn i2_a_draft_is_discarded_if_a_flush_begins_in_a_table_that_it_cascades_to() {
    for has_flush in [false, true] {
        let (mut direct, removal, flush) = parent_and_child();
        direct.commit(has_flush.then_some(flush));
        let expected = direct.write(removal);
        written(&expected);

        let (mut fixture, removal, flush) = parent_and_child();
        let (mut drafter, (guard, finished)) = (Drafter::default(), mpsc::channel::<()>());
        let (batch, command) = ((fixture.store.batch(), Sync::No), removal.clone());
        drafter.start(&fixture.applier, batch, || Some(command), guard);
        finished.recv().unwrap_err();
        if has_flush {
            let mut batch = fixture.store.batch();
            fixture.applier.apply(&mut batch, flush).unwrap();
            let _effects = fixture.applier.finish(&mut batch);
            drafter.record_commit(&batch);
            batch.commit(Sync::No).unwrap();
        }
        let draft = drafter.finish(&fixture.applier);
        assert_eq!(draft.is_none(), has_flush);
        let result = match draft {
            Some(draft) => {
                let (result, mut batch) = fixture.applier.adopt(draft).unwrap();
                let _effects = fixture.applier.finish(&mut batch);
                batch.commit(Sync::No).unwrap();
                result
            }
            None => fixture.write(removal),
        };
        assert_eq!(result, expected);
        assert_eq!(dump(&fixture.store), dump(&direct.store));
    }
}
