# A Rack application with Rack's usual replacement of methods. It answers which workspace it has deleted.
# usage: ruby rack.rb PORT
require "rack"
require "rack/handler/webrick"

application = Rack::Builder.new do
  use Rack::MethodOverride
  run lambda { |environment|
    request = Rack::Request.new(environment)
    path = Rack::Utils.unescape_path(request.path_info).squeeze("/").chomp("/")
    next [200, { "content-type" => "text/plain" }, ["fields: #{request.POST.keys.join(" ")}."]] if path == "/form"

    workspace = path[%r{\A/workspaces/([^/]+)\z}, 1]
    deleted = request.delete? && workspace
    [200, { "content-type" => "text/plain" }, [deleted ? "deleted #{workspace}" : "nothing"]]
  }
end

Rack::Handler::WEBrick.run(application, Host: "127.0.0.1", Port: ARGV.fetch(0).to_i, AccessLog: [])
