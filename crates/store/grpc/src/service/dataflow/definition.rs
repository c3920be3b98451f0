//! `DefinitionService`: a network's spec and options as one unit.

use quorate_control::network::{deployment, stored_options};
use quorate_core::{
    Key, Record, Right,
    dataflow::definition::NetworkOptions,
    internal::{deployment::PendingDefinition, logical_spec, parse_options},
};
use quorate_proto::{
    ErrorDetails, Reason,
    convert::{self, network::network_spec},
    v1::{self, definition_service_server::DefinitionService},
};
use tonic::{Request, Response, Status, async_trait};

use crate::service::{
    call::write::Sender,
    registry::network::{Networks, level_of, missing, of_network, refuse_to_describe_set},
};

/// The highest value of the setting `value_bytes_max`. Larger options are not even parsed.
const OPTIONS_BYTES_MAX: usize = 16 << 20;

#[async_trait]
impl DefinitionService for Networks {
    async fn apply(
        &self,
        request: Request<v1::ApplyDefinitionRequest>,
    ) -> Result<Response<v1::ApplyDefinitionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let (spec, options) = (network_spec(request.spec)?, parse(request.options)?);
        let sender = Sender::new(request.context, &(&name, &spec, &options), caller)?;
        let wanted = PendingDefinition::new(spec, Some(options), request.force);
        let applied = self.deploy(name, wanted, !request.no_wait, &sender).await?;
        let mut response = v1::ApplyDefinitionResponse::default();
        response.header = applied.response.header;
        response.outcome = applied.response.outcome;
        response.network = applied.response.network;
        response.options_changed = applied.options_changed;
        response.pending = applied.is_pending;
        response.warning = applied.warning.unwrap_or_default();
        Ok(Response::new(response))
    }

    async fn get(
        &self,
        request: Request<v1::GetNetworkRequest>,
    ) -> Result<Response<v1::GetDefinitionResponse>, Status> {
        let known = level_of(&request);
        let (request, caller) = self.reader.open(request);
        let name = convert::name(&request.name, "name")?;
        let needs = [of_network(Right::Read, &name)];
        let build = || async {
            let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
            refuse_to_describe_set(&view.state, &name, known)?;
            let record = view.state.get(&Key::network(&name)).map(|record| &record.value);
            let Some(Record::Network(network)) = record else { return Err(missing(&name).into()) };
            let options = stored_options(&view.state, &name).map_err(|error| {
                let message =
                    format!("network {name} has invalid options; apply it again: {error}");
                ErrorDetails::new(Reason::PreconditionFailed, message)
            })?;
            Ok(v1::GetDefinitionResponse {
                header: Some(header.into()),
                spec: Some((&logical_spec(&network.spec)).into()),
                options: Some((&options).into()),
                status: Some(deployment::status(&view.state, &name)),
            })
        };
        caller.fit(build).await.map(Response::new)
    }

    async fn plan(
        &self,
        request: Request<v1::PlanDefinitionRequest>,
    ) -> Result<Response<v1::PlanDefinitionResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let v1::PlanDefinitionRequest { name, spec, options, workers, read, .. } = request;
        let request = v1::PlanNetworkRequest { name, spec, workers, read };
        let (plan, options_changed) =
            self.plan_with(request, Some(parse(options)?), &caller).await?;
        Ok(Response::new(v1::PlanDefinitionResponse {
            header: plan.header,
            plan: Some(plan),
            options_changed,
        }))
    }
}

fn parse(options: Option<v1::NetworkOptions>) -> Result<NetworkOptions, Status> {
    let json = options.unwrap_or_default().json;
    match json.len() {
        0 => Ok(NetworkOptions::default()),
        1..=OPTIONS_BYTES_MAX => Ok(parse_options(&json).map_err(ErrorDetails::from)?),
        _ => {
            let rule = format!("at most {OPTIONS_BYTES_MAX} bytes");
            Err(convert::ConvertError::new("options", rule).into())
        }
    }
}
