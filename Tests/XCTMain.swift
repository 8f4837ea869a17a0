// The entry point of the test bundle. Without a file of this name SwiftPM generates an entry point, for which it needs an index of
// all sources. Writing that index slows the compiler down, and only XCTest's tests are found by it.

import Testing
import XCTest

@main
enum TestBundle {
    static func main() async {
        if CommandLine.arguments.contains("swift-testing") { await Testing.__swiftPMEntryPoint() as Never }
        // `swift test` also starts the bundle for XCTest, which has no tests here.
        XCTMain([]) as Never
    }
}
