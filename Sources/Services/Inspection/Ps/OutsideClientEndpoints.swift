// The published ports and HTTPS host names at which clients outside the mesh reach a workload.

import Identity
import Primitives
import Workloads

struct OutsideClientEndpoints {
    /// The published ports in Docker's notation, such as `8080->80/tcp`.
    let ports: [String]
    let sites: [String]

    var text: String { (sites + ports).joined(separator: ", ") }

    init(_ spec: WorkloadSpec) {
        ports = ((spec.decodedConfiguration?.publish ?? []) + spec.published).map { published in
            let address: String = published.address.map { $0.isIPv4 ? "\($0):" : "[\($0)]:" } ?? ""
            return
                "\(address)\(published.port.port)->\(ServicePort(published.target, published.port.protocol))"
        }
        sites = spec.placement.sites.flatMap { site in
            site.names.map { name in
                let isPlain: Bool = site.plainNames.contains(name)
                let port: UInt16 = isPlain ? site.httpPort : site.httpsPort
                return
                    "\(isPlain ? "http" : "https")://\(name)\(port == (isPlain ? 80 : 443) ? "" : ":\(port)")\(site.path)"
            }
        }
    }
}
