//! A short partition test of real coordinators, as in docs/start/faults.md.

#[test]
fn a_register_is_linearizable_under_network_partitions() {
    let arguments = "--workload register --nemesis partition --time 30 --nodes 3 --seed 1";
    let Some((code, output)) = crate::run(&Vec::from_iter(arguments.split(' '))) else { return };
    assert!(code == Some(0) && output.contains("verdict=valid"), "{output}");
}
