# A provider for Vagrant whose machines are the lab's hosts, which run already. All else is Vagrant's own doing.
# As $VAGRANT_HOME/Vagrantfile it is read before the project's. LAB_HOSTS: JSON, machine to address; LAB_KEY: for ssh.

module Lab
  class Provider < Vagrant.plugin("2", :provider)
    def initialize(machine)
      @machine = machine
    end

    def action(name)
      builtin = Vagrant::Action::Builtin
      steps = { up: [builtin::ConfigValidate, builtin::Provision, Connect], ssh_run: [builtin::SSHRun] }[name]
      steps && Vagrant::Action::Builder.new.tap { |builder| steps.each { |step| builder.use step } }
    end

    def ssh_info
      @machine.id && { host: JSON.parse(ENV["LAB_HOSTS"])[@machine.name.to_s], port: 22, private_key_path: ENV["LAB_KEY"] }
    end

    def state
      id = @machine.id ? :running : Vagrant::MachineState::NOT_CREATED_ID
      Vagrant::MachineState.new(id, id.to_s, id.to_s)
    end
  end

  # As with a hypervisor, the private network is another one than that of ssh.
  class Connect
    def initialize(app, _env)
      @app = app
    end

    def call(env)
      machine = env[:machine]
      machine.id = machine.name.to_s
      machine.config.vm.networks.each do |kind, options|
        machine.communicate.sudo("ip address add #{options[:ip]}/24 dev eth0") if kind == :private_network
      end
      @app.call(env)
    end
  end

  class Plugin < Vagrant.plugin("2")
    name "lab"
    provider(:lab, box_optional: true, parallel: true) { Provider }
  end
end
