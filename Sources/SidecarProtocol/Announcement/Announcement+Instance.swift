import Workloads

extension Announcement {
    /// The extension with the instance's tag.
    private static let instanceKey = "instance"

    package mutating func mark(tag: InstanceTag?) {
        extensions[Announcement.instanceKey] = tag.map { InstanceStatement($0).encoded }
    }

    /// Nil from an instance that has its workload's address.
    package var tag: InstanceTag? {
        extensions[Announcement.instanceKey].flatMap { InstanceStatement(parsing: $0) }?.tag
    }
}
