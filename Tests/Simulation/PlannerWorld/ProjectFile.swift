// A generated compose project, and the edits that its author makes.

import Applications
import Identity
import Planning
import SeededInput
import Workloads

struct ProjectFile {
    struct Service {
        let name: WorkloadName
        var tag: Int = 1
        var needs: [WorkloadName] = []
        var volumes: [String] = []
        var barredHosts: [String] = []
        /// A service of a profile runs only if it is named.
        var hasProfile: Bool = false
    }

    let namespace: String
    private(set) var services: [Service] = []
    private var nextNumber: Int = 0

    init(_ namespace: String, _ numbers: inout SeededNumbers) {
        self.namespace = namespace
        for _ in 0...numbers.below(4) { addService(&numbers) }
    }

    private mutating func addService(_ numbers: inout SeededNumbers) {
        guard let name = try? WorkloadName(namespace: namespace, name: "s\(nextNumber)") else { return }
        nextNumber += 1
        var service = Service(name: name)
        service.needs = services.filter { !$0.hasProfile && numbers.below(2) == 0 }.map(\.name)
        service.volumes = ["v0", "v1", "v2"].filter { _ in numbers.below(3) == 0 }
        service.barredHosts = PlannerDomain.hosts.filter { _ in numbers.below(6) == 0 }
        service.hasProfile = !services.isEmpty && numbers.below(5) == 0
        services.append(service)
    }

    mutating func edit(_ numbers: inout SeededNumbers) {
        let index: Int = numbers.below(services.count)
        switch numbers.below(6) {
        case 0 where services.count < 5: addService(&numbers)
        case 1 where services.count > 1: services.removeLast()
        case 2: services[index].volumes = ["v0", "v1", "v2"].filter { _ in numbers.below(3) == 0 }
        default: services[index].tag += 1
        }
    }

    mutating func raiseTags() {
        for index in services.indices { services[index].tag += 100 }
    }

    /// The named services and those that they need; without a name, all that have no profile.
    func chosen(_ names: [WorkloadName], withNeeds: Bool) -> [WorkloadName] {
        var found = Set(names.isEmpty ? services.filter { !$0.hasProfile }.map(\.name) : names)
        for service in services.reversed() where withNeeds && found.contains(service.name) {
            found.formUnion(service.needs)
        }
        return services.map(\.name).filter(found.contains)
    }

    var volumes: [String] { Set(services.flatMap(\.volumes)).sorted().map { "\(namespace)/\($0)" } }

    func workload(_ service: Service) -> WorkloadToApply {
        var configuration = WorkloadConfiguration(workload: service.name)
        configuration.image.name = "app"
        configuration.image.environment = ["TAG=\(service.tag)"]
        configuration.image.volumes = service.volumes.map {
            Volume(.named($0), at: "/" + $0, isReadOnly: false)
        }
        configuration.needs = service.needs.map { StartDependency(workload: $0, condition: .started) }
        configuration.restart = .never
        configuration.placement.conditions = service.barredHosts.map {
            PlacementSettings.HostConstraint(label: "host", value: $0, isWanted: false)
        }
        var workload = WorkloadToApply(
            configuration, source: "/\(namespace)/compose.yaml", directory: "/\(namespace)")
        // A compose service without the key `restart` is no job.
        workload.spec.job.isDeclared = false
        workload.spec.volumes = workload.volumes
        return workload
    }

    /// The same project in docker, possibly with containers that the file doesn't explain.
    func inDocker(_ numbers: inout SeededNumbers) -> ComposeProjectToImport {
        var project = ComposeProjectToImport(namespace: namespace)
        for service in services {
            let mounts: [Mount] = service.volumes.map { Mount(.named($0), at: "/" + $0) }
            project.services.append(
                ComposeProjectToImport.Service(
                    name: service.name.name, workload: service.name, targets: mounts.map(\.target),
                    mounts: mounts))
            var container = DockerComposeContainer(
                id: service.name.name, name: service.name.name, service: service.name.name)
            container.isRunning = numbers.below(4) > 0
            container.isOneOff = numbers.below(10) == 0
            // Another file may have given the container a further volume.
            let volumes: [String] = service.volumes + (numbers.below(10) == 0 ? ["extra"] : [])
            container.mounts = volumes.map {
                DockerComposeContainer.Mount(
                    isVolume: true, source: "docker_" + $0, target: "/" + $0, isWritable: true)
            }
            project.containers.append(container)
            for volume in service.volumes {
                project.namedVolumes["\(namespace)/\(volume)"] = "docker_" + volume
            }
        }
        return project
    }
}

extension WorkloadSpec {
    var tag: String? { decodedConfiguration?.image.environment.first }
}
