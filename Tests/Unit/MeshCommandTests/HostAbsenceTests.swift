import HostClient
import Identity
import Primitives
import SidecarProtocol
import Testing

struct HostAbsenceTests {
    @Test("a host that has been away for half of a certificate's life is named with its way back")
    func absence() {
        let seen = WallTime(seconds: 1_800_000_000)
        var host = KnownHost(name: "c", issuerKeyID: [], at: seen)
        let half = seen + .seconds(45 * 86_400)
        #expect(
            HostMembership.certificateExpiryWarnings(forHosts: [host], at: half - .milliseconds(1)).isEmpty)
        #expect(
            HostMembership.certificateExpiryWarnings(forHosts: [host], at: half).first?.hasSuffix(
                "mesh join TOKEN on c") == true)
        host.isHere = true
        #expect(HostMembership.certificateExpiryWarnings(forHosts: [host], at: half).isEmpty)
    }
}
