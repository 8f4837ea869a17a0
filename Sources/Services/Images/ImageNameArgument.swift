import HostSupport
import Workloads

package enum ImageNameArgument {
    package static func parseImageName(_ text: String) throws(CommandError) -> ContainerImageName {
        do throws(ConfigurationError) { return try ContainerImageName(parsing: text) } catch {
            throw CommandError(error.what, fix: error.fix, exitCode: 64)
        }
    }
}
