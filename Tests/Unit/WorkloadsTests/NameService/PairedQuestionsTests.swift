import Identity
import Primitives
import Testing
import Workloads

@Suite("Paired questions")
struct PairedQuestionsTests {
    private let resolver = Endpoint(IPAddress(v4: 0xC612_0105), 40_000)

    @Test("an AAAA query is paired once with a preceding A query for the same name from the same socket")
    func pairs() {
        var questions = DualStackQueryDetector()
        let other = Endpoint(resolver.address, 40_001)
        let answers = [
            questions.recordQueryAndCheckIfPairedAAAA(kind: .aaaa, name: "web.mesh", from: resolver),
            questions.recordQueryAndCheckIfPairedAAAA(kind: .a, name: "web.mesh", from: resolver),
            questions.recordQueryAndCheckIfPairedAAAA(kind: .aaaa, name: "web.mesh", from: other),
            questions.recordQueryAndCheckIfPairedAAAA(kind: .aaaa, name: "db.mesh", from: resolver),
            questions.recordQueryAndCheckIfPairedAAAA(kind: .aaaa, name: "web.mesh", from: resolver),
            questions.recordQueryAndCheckIfPairedAAAA(kind: .aaaa, name: "web.mesh", from: resolver),
        ]
        #expect(answers == [false, false, false, false, true, false])
    }

    @Test("the newest are remembered, up to the limit")
    func limit() {
        var questions = DualStackQueryDetector()
        for port in 0...Limits.pairedQuestionsMaximum {
            _ = questions.recordQueryAndCheckIfPairedAAAA(
                kind: .a, name: "web.mesh", from: Endpoint(resolver.address, UInt16(port)))
        }
        let oldest = questions.recordQueryAndCheckIfPairedAAAA(
            kind: .aaaa, name: "web.mesh", from: Endpoint(resolver.address, 0))
        let next = questions.recordQueryAndCheckIfPairedAAAA(
            kind: .aaaa, name: "web.mesh", from: Endpoint(resolver.address, 1))
        #expect(!oldest && next)
    }
}
