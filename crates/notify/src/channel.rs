//! The kinds of sink, and the delivery of one message to any of them.

use std::sync::Arc;

use health::alerting::{Answer, Message};
use hyper::Method;
use net::http_client::{HttpClient, Proxy, Route};

use crate::alertmanager;
use crate::hook::{self, Hook};
use crate::mail::Mail;
use crate::program::Program;
use crate::service::Service;
use crate::template::Template;
use crate::words::{Origin, context};

/// Where the messages of one sink go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Channel {
    Webhook(Hook, Template),
    Alertmanager(Vec<Hook>),
    Service(Service, Hook),
    Mail(Box<Mail>),
    Program(Program),
    /// A dead man's switch: it is called while alerting works, and gets no messages.
    Alive(Hook, Method),
}

impl Channel {
    /// Sends a message. The caller enforces the timeout. Rendering and reading files may block.
    pub async fn deliver(
        &self,
        message: &Message,
        origin: &Origin,
        postman: &Arc<HttpClient>,
    ) -> Answer {
        match self {
            Self::Mail(mail) => mail.send(message, origin).await,
            Self::Program(program) => program.run(&context(message, origin)).await,
            Self::Alertmanager(hooks) => alertmanager::send(hooks, message, origin, postman).await,
            Self::Service(service, hook) => service.send(hook, message, origin, postman).await,
            Self::Webhook(hook, template) => {
                let mut context = context(message, origin);
                let post = match template.render(&context) {
                    Ok((kind, body)) => hook.post(kind, body),
                    Err(why) => {
                        tracing::error!(
                            sink = &*message.sink,
                            why,
                            "sending the default body instead of the template"
                        );
                        context["template_error"] = why.into();
                        hook.json(&context)
                    }
                };
                let mut secrets = hook.secrets();
                template.add_secrets(&mut secrets);
                hook::send(postman, &post, &secrets, |_| None).await
            }
            Self::Alive(hook, method) => {
                let mut post = hook.post("text/plain; charset=utf-8", Vec::new());
                post.method = method.clone();
                // Healthchecks responds with 200 to a ping that it ignores.
                let ignored = |response: &hook::Response| match &*response.text {
                    "OK (not found)" => Some(403),
                    "OK (rate limited)" => Some(429),
                    _ => None,
                };
                hook::send(postman, &post, &hook.secrets(), ignored).await
            }
        }
    }

    /// The same, reached by another route; `None` if there is nothing to reach.
    pub(crate) fn by(mut self, route: &Route) -> Option<Self> {
        match &mut self {
            Self::Webhook(hook, _) | Self::Service(_, hook) | Self::Alive(hook, _) => {
                hook.route.clone_from(route);
            }
            Self::Alertmanager(hooks) => {
                for hook in hooks {
                    hook.route.clone_from(route);
                }
            }
            Self::Mail(mail) if route.proxy == Proxy::Usual => mail.trust.clone_from(&route.tls),
            Self::Mail(_) | Self::Program(_) => return None,
        }
        Some(self)
    }

    /// Whether what is told stays open there until its end is told.
    pub const fn keeps_open(&self) -> bool {
        matches!(self, Self::Service(Service::PagerDuty(_), _))
    }

    /// Fails if the configuration makes it impossible to send this message.
    pub(crate) fn check(&self, message: &Message, origin: &Origin) -> Result<(), String> {
        match self {
            Self::Webhook(hook, template) => {
                hook.check()?;
                template.render(&context(message, origin)).map(drop)
            }
            Self::Service(service, hook) => hook.check().and_then(|()| service.check()),
            Self::Alertmanager(hooks) if hooks.is_empty() => {
                Err("'alertmanager' needs at least one valid URL".into())
            }
            Self::Alertmanager(hooks) => hooks.iter().try_for_each(Hook::check),
            Self::Alive(hook, _) => hook.check(),
            Self::Mail(_) | Self::Program(_) => Ok(()),
        }
    }
}
