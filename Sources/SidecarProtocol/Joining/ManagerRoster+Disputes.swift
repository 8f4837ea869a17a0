import Identity

extension ManagerRoster {
    /// Returns whether any of the changes to the set of managers that a peer has sent removes a manager that is still active
    /// here. If that peer was itself removed, such a change indicates that the domain has split in two, with managers that have
    /// removed each other. The changes' signatures aren't checked.
    package func wouldRemoveActiveManager(statements offered: [[UInt8]]) -> Bool {
        offered.compactMap { try? ManagerChangeStatement(canonical: $0) }.contains {
            $0.kind == .removal && isRootActive($0.subject)
        }
    }
}
