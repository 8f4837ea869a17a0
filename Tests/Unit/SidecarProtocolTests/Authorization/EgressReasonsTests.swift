import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

@Suite struct EgressReasonsTests {
    @Test(
        "an egress rule that can never have an effect gets a reason and a fix",
        arguments: [
            ("localhost:5432", "is the workload itself"), ("127.0.0.1:5432", "is the workload itself"),
            ("127.9.9.9:1", "is the workload itself"), ("db.localhost:1", "is the workload itself"),
            ("[::1]:5432", "is the workload itself"), ("0.0.0.0:80", "is the workload itself"),
            ("[2001:db8::7]:443", "only IPv4 leaves the mesh"),
            ("[fe80::1]:443", "only IPv4 leaves the mesh"),
            ("198.18.3.4:80", "inside the mesh"), ("239.1.1.1:5353", "not a host address"),
            ("255.255.255.255:67", "not a host address"),
        ])
    func futile(text: String, says: String) throws {
        let error = try #require(try WorkloadConfiguration.Egress(parsing: text).reasonNeverMatches)
        #expect(error.what.contains(says) && !error.fix.isEmpty)
    }

    @Test(
        "a usable egress rule gets no warning, even for a private or link-local address",
        arguments: [
            "example.com:443", "10.1.2.3:5432", "169.254.169.254:80", "93.184.216.34:1", "local.host:1",
        ])
    func useful(text: String) throws {
        #expect(try WorkloadConfiguration.Egress(parsing: text).reasonNeverMatches == nil)
    }

    @Test("a name that leads inward names the line that is missing, until it is there")
    func inward() throws {
        var configuration = WorkloadConfiguration(
            workload: try WorkloadName(namespace: "default", name: "app"))
        configuration.egress = [.init(host: "db.corp.example", port: 5432)]
        let address = IPAddress(v4: 0x0A01_0203)
        func lines() -> [String] {
            EgressPolicy.internalAddressAdvice(configuration, host: "db.corp.example", resolvedTo: [address])
                .map(\.fix)
        }
        #expect(lines().count == 1 && lines()[0].contains("\"10.1.2.3:5432\""))
        configuration.egress.append(.init(host: "10.1.2.3", port: 5432))
        #expect(lines().isEmpty)
    }
}
