import Identity

extension ManagerRoster {
    /// Returns whether a peer's statements remove a manager that is active here. The statements' signatures aren't checked. Such
    /// a removal indicates that the domain has split in two, with managers that have removed each other.
    package func isActiveManagerRemoved(byStatements offered: [[UInt8]]) -> Bool {
        offered.compactMap { try? ManagerStatement(canonical: $0) }.contains {
            $0.kind == .removal && isRootActive($0.subject)
        }
    }
}
