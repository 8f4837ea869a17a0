// Deliberate defects, with which the tests prove that their checks work. A release build contains none of them.

package protocol PlantedDefectKind: Equatable, Sendable {
    /// The value that selects no defect.
    static var none: Self { get }
}

/// The defect that a test has selected. In a release build the value is a constant, so the compiler removes each defect's code.
@propertyWrapper
package struct TestOnlyDefect<Kind: PlantedDefectKind>: Sendable {
    #if DEBUG
        package var wrappedValue: Kind = .none
    #else
        package var wrappedValue: Kind {
            @inline(__always) get { .none }
            set { precondition(newValue == .none, "planted defects exist only in a debug build") }
        }
    #endif

    package init() {}
}
