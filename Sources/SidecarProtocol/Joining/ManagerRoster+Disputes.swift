import Identity

extension ManagerRoster {
    /// Returns whether a peer's statements remove a manager that is active in this roster. Such a removal indicates that the
    /// domain has split in two, with managers that have removed each other. The statements' signatures aren't checked.
    package func wouldRemoveActiveManager(statements offered: [[UInt8]]) -> Bool {
        offered.compactMap { try? ManagerChangeStatement(canonical: $0) }.contains {
            $0.kind == .removal && isRootActive($0.subject)
        }
    }
}
