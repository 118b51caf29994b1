use super::*;

#[test]
fn a_field_without_or_with_wrong_metadata_gets_the_nearest_type() {
    let plain = |arrow| data_type_of(&Field::new("c", arrow, true));
    assert_eq!(plain(ArrowType::Utf8), Some(DataType::Text));
    assert_eq!(plain(ArrowType::UInt64), Some(DataType::BigInt));
    assert_eq!(plain(ArrowType::Struct(Vec::<Field>::new().into())), None);
    let wrong = typed_field("c", DataType::Uuid, true).with_data_type(ArrowType::Int64);
    assert_eq!(data_type_of(&wrong), Some(DataType::BigInt));
}
