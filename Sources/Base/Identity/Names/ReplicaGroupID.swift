/// Group ids, which keep the replicas of one state apart from those of another.
package enum ReplicaGroupID {
    /// Returns the group id for a workload's eventually consistent state. All replicas of one identity form a group, so the id is
    /// derived from the identity: 16 bytes of BLAKE2b, keyed with the domain's id.
    package static func forEventualState(of workload: WorkloadName, in domain: TrustDomainID) -> [UInt8] {
        BLAKE2b.hash(
            Array("mesh/1 state \(workload.description)".utf8), key: domain.bytes, count: 16)
    }

    /// Returns the ID with which strongly consistent replicas of a workload's state mark their files. Eventually consistent
    /// replicas use a different ID, so that neither kind mistakes the other's files for its own.
    package static func forStrongState(of workload: WorkloadName, in domain: TrustDomainID) -> [UInt8] {
        BLAKE2b.hash(
            Array("mesh/1 strong state \(workload.description)".utf8), key: domain.bytes, count: 16)
    }
}
