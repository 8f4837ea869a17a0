import Testing
import Transport

@Suite("Prometheus text")
struct MetricsTextTests {
    @Test("a family has its help, its type and then its samples")
    func families() {
        var text = PrometheusTextWriter()
        text.addFamily("a_total", .counter, "Things.") { family in
            family.addSample([("x", "1"), ("y", "2")], UInt64.max)
            family.addSample([], 0)
        }
        text.addSingleSample("b", .gauge, "One thing.", -3)
        #expect(
            text.text == """
                # HELP a_total Things.
                # TYPE a_total counter
                a_total{x="1",y="2"} 18446744073709551615
                a_total 0
                # HELP b One thing.
                # TYPE b gauge
                b -3

                """)
    }

    @Test("a family without samples is left out")
    func empty() {
        var text = PrometheusTextWriter()
        text.addFamily("a_total", .counter, "Things.") { _ in }
        #expect(text.text.isEmpty)
    }

    @Test("label values are escaped")
    func escaping() {
        var text = PrometheusTextWriter()
        text.addFamily("a", .gauge, "Things.") { $0.addSample([("x", "a\"b\\c\nd")], 1) }
        #expect(text.text.hasSuffix(#"a{x="a\"b\\c\nd"} 1"# + "\n"))
    }
}
