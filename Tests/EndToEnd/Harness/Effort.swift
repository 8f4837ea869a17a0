// The size of a run: CI has a time limit, and `make test-long` may take any time.

import Foundation

enum Effort {
    static let isLong = ProcessInfo.processInfo.environment["MESH_TEST_LONG"] != nil

    /// The cases of an expensive test. Only a long run takes the others, which repeat the same steps in other settings.
    static func cases<Case>(_ usual: Case, long others: Case...) -> [Case] {
        isLong ? [usual] + others : [usual]
    }

    /// The settings of an expensive test whose subject doesn't depend on the setting. Only a long run takes all of them.
    static func first<Case>(_ count: Int = 1, of cases: [Case]) -> [Case] {
        isLong ? cases : Array(cases.prefix(count))
    }
}
