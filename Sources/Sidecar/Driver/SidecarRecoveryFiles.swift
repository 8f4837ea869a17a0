import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Saves the addresses, configuration and policy that a replacement sidecar needs, and loads policies.
final class SidecarRecoveryFiles {
    private let driver: SidecarDriver

    init(_ driver: SidecarDriver) { self.driver = driver }

    private var policyPath: String { driver.instanceDirectory + "/" + MeshPaths.policyName }

    /// Reads the policy that the previous sidecar saved.
    func restorePolicy() {
        guard driver.launch.incarnation > 1,
            let bytes = FileBytes.read(policyPath, limit: Limits.smallFileBytesMaximum)
        else { return }
        driver.submitToCore(.policy(bytes))
    }

    /// Saves the policy after the current event loop iteration, so that disk I/O can't delay closing revoked flows. If the file
    /// is missing, a replacement sidecar asks the node for the policy, and blocks mesh traffic until it has the version named in
    /// its certificate.
    func scheduleSave(policy bytes: [UInt8]) {
        guard bytes == driver.core.signedPolicy?.encoded else { return }
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        driver.loop.execute { bound.value.write(policy: bytes) }
    }

    private func write(policy bytes: [UInt8]) {
        guard bytes.count <= Limits.instancePolicyBytesMaximum else {
            unlink(policyPath)
            return
        }
        do { try FileBytes.replace(policyPath, with: bytes, isDurable: false) } catch {
            driver.logger.error("cannot save the policy for a replacement sidecar: \(error)")
        }
    }

    /// Parses the policy on a separate thread, because 100,000 rules take seconds and would stall flows.
    func parseInBackground(policy bytes: [UInt8], as head: PolicyEpochAndHash) {
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        let loop = driver.loop
        let read: @Sendable () -> Result<ParsedPolicy, PolicyError> = {
            Result { () throws(PolicyError) in try ParsedPolicy(canonical: bytes) }
        }
        do {
            try startThread(named: "mesh-policy") {
                let result = read()
                loop.execute { bound.value.driver.submitToCore(.policyRead(result, as: head)) }
            }
        } catch {
            driver.logger.warning("cannot start a thread, parsing the policy on the event loop: \(error)")
            driver.submitToCore(.policyRead(read(), as: head))
        }
    }

    /// Saves the table of virtual IPs atomically. The write finishes before the next action that the sidecar's core logic has
    /// requested.
    func saveVirtualAddressTable(_ addresses: [UInt8], named name: String = MeshPaths.addressesName) {
        do {
            try FileBytes.replace(
                driver.instanceDirectory + "/" + name, with: addresses, isDurable: false)
        } catch {
            // Without this file, a replacement sidecar won't know which virtual IPs the workload is using.
            driver.logger.error(
                "cannot save virtual IPs, so a replacement sidecar will assign new ones: \(error)")
        }
    }

    func saveConfiguration(_ configuration: WorkloadConfiguration) {
        do {
            try FileBytes.replace(
                driver.instanceDirectory + "/" + MeshPaths.configurationName, with: configuration.encoded(),
                isDurable: false)
        } catch {
            driver.logger.error("cannot save the configuration for a replacement sidecar: \(error)")
        }
    }
}
