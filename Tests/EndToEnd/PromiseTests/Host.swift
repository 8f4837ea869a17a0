@testable import Harness

/// Foundation also has a type of this name, so the name would be ambiguous without this declaration.
typealias Host = Harness.Host
