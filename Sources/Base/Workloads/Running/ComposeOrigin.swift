// Identifies the compose project that a workload belongs to, with the names that Docker would use.
//
// The project's `ComposeProjectIdentity` is stored in the state directory, in the file compose/NAMESPACE. That file remains after
// the project's deployment orders are gone.

import Identity
import Primitives

package struct ComposeProjectIdentity: Hashable, Sendable {
    package var namespace: String
    /// The name by which docker compose knows the project.
    package var name: String
    /// The project name that mesh uses when it reads the compose files. The names of volumes and networks depend on this name.
    package var writtenName: String
    /// Whether the project was created by a release that resolved symbolic links in the project's path. If so, links are still
    /// resolved.
    package var followsLinks: Bool

    package init(namespace: String, name: String, writtenName: String, followsLinks: Bool) {
        self.namespace = namespace
        self.name = name
        self.writtenName = writtenName
        self.followsLinks = followsLinks
    }

    package var item: CBOR {
        .array([.text(namespace), .text(name), .text(writtenName), .bool(followsLinks)])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "project", atLeast: 4)
        try self.init(
            namespace: fields.text(0), name: fields.text(1), writtenName: fields.text(2),
            followsLinks: fields.bool(3))
        // Validate the namespace, because it becomes the name of a file.
        try fields.require(WorkloadName.isDNSLabel(namespace), "namespace")
    }
}

package struct ComposeOrigin: Hashable, Sendable {
    package struct Service: Hashable, Sendable {
        /// The service's name as written in the compose file.
        package let name: String
        /// The service's `container_name`, if it has one.
        package let containerName: String?

        package init(name: String, containerName: String?) {
            self.name = name
            self.containerName = containerName
        }
    }

    package let project: ComposeProjectIdentity
    /// The workload's own service, followed by the services that share its network.
    package let services: [Service]

    package init(project: ComposeProjectIdentity, services: [Service]) {
        self.project = project
        self.services = services
    }

    var item: CBOR {
        .array([project.item, .array(services.map { .texts([$0.name, $0.containerName ?? ""]) })])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "compose origin", atLeast: 2)
        project = try ComposeProjectIdentity(fields.item(0))
        services = try fields.array(1).map { (item) throws(CBORError) in
            let row = try CBORFields(array: item, of: "service", atLeast: 2)
            let containerName: String = try row.text(1)
            return Service(name: try row.text(0), containerName: containerName.isEmpty ? nil : containerName)
        }
    }
}

extension MeshPaths {
    package var composeDirectory: String { state + "/compose" }
    package func projectIdentityFile(_ namespace: String) -> String { "\(composeDirectory)/\(namespace)" }
}
