// Spans of time that tests shorten by variables of the environment.

import Glibc
import Identity
import Primitives
import SidecarProtocol

enum TestSpans {
    static var leafLifetime: MonotonicTime.Span { span("MESH_LEAF_SECONDS", Limits.leafLifetime) }
    static var issuerLifetime: MonotonicTime.Span { span("MESH_ISSUER_SECONDS", Limits.issuerLifetime) }
    static var takeoverSilence: MonotonicTime.Span { span(Takeover.variable, Limits.takeoverSilence) }

    private static func span(_ name: String, _ usual: MonotonicTime.Span) -> MonotonicTime.Span {
        usual.shortened(toSeconds: getenv(name).map { String(cString: $0) })
    }
}
